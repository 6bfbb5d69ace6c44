package drivers;

import static org.junit.Assert.assertEquals;

import accordd.RequestIds;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.BoundStatement;
import java.util.HashSet;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.junit.Test;

/** Kills a node while the Java driver has transactions in flight. */
public final class NodeFailureTest {
  private static final String MOVE =
      """
      BEGIN TRANSACTION
        LET source = (SELECT units FROM stock WHERE id = ?);
        SELECT source.units;
        UPDATE stock SET units -= ? WHERE id = ?;
        UPDATE stock SET units += ? WHERE id = ?;
      COMMIT TRANSACTION
      """;

  @Test
  public void transactionsApplyOnce() throws Exception {
    var pool = Executors.newFixedThreadPool(8);
    try (CqlSession session = Cluster.sessionBuilder().withKeyspace("shop").build()) {
      var statement = session.prepare(MOVE).bind(3, 1, 3, 1, 4);
      var moves =
          IntStream.range(0, 200).mapToObj(n -> pool.submit(() -> moveOnce(session, statement, n)));
      var seen = new HashSet<Integer>();
      for (var move : moves.toList()) {
        seen.add(move.get());
      }
      assertEquals(200, seen.size());
      assertEquals(800, session.execute("SELECT units FROM stock WHERE id = 3").one().getInt(0));
      assertEquals(1200, session.execute("SELECT units FROM stock WHERE id = 4").one().getInt(0));
    } finally {
      pool.shutdownNow();
    }
  }

  /** Moves one unit, retrying under one request id, and returns the units that it read. */
  private static int moveOnce(CqlSession session, BoundStatement move, int number) {
    if (number == 50) {
      long pid = Long.parseLong(System.getenv("ACCORDD_PID"));
      ProcessHandle.of(pid).orElseThrow().destroyForcibly();
    }
    return RequestIds.executeOnce(session, move, new UUID(0, number)).one().getInt(0);
  }
}
