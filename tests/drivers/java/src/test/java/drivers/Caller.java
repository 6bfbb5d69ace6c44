package drivers;

import accordd.Errors;
import accordd.Feed;
import accordd.RequestIds;
import accordd.Transaction;
import accordd.Transaction.UnknownOutcomeException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import java.time.Duration;
import java.util.List;
import java.util.UUID;

/** Makes the calls of test_outcomes.py with the Java package. */
public final class Caller {
  private Caller() {}

  /** Takes the host, the port, the role and its password. */
  public static void main(String[] args) throws InterruptedException {
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(args[0] + ":" + args[1]))
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofHours(1))
            .withDuration(DefaultDriverOption.CONNECTION_INIT_QUERY_TIMEOUT, Duration.ofHours(1))
            .withInt(DefaultDriverOption.LOAD_BALANCING_DC_FAILOVER_MAX_NODES_PER_REMOTE_DC, 1)
            .withString(DefaultDriverOption.REQUEST_CONSISTENCY, "QUORUM")
            .build();
    var builder = CqlSession.builder().withConfigLoader(config).withLocalDatacenter("east");
    try (CqlSession session = builder.withAuthCredentials(args[2], args[3]).build()) {
      for (String line = IO.readln(); line != null; line = IO.readln()) {
        String[] fields = line.split("\t");
        var timeout = Duration.ofMillis(Long.parseLong(fields[1]));
        IO.println(call(session, fields[0], timeout, fields[2]).replace('\n', ' '));
      }
    }
  }

  private static String call(CqlSession session, String kind, Duration timeout, String text)
      throws InterruptedException {
    var statement = SimpleStatement.newInstance(text);
    try {
      switch (kind) {
        case "once" -> RequestIds.executeOnce(session, statement, UUID.randomUUID(), timeout);
        case "transact" -> Transaction.run(session, txn -> txn.execute(statement), timeout);
        default -> new Feed(session, text, "now", timeout).next();
      }
      return "ok";
    } catch (UnknownOutcomeException error) {
      return "unknown " + error.getCause();
    } catch (RuntimeException error) {
      if (Errors.isDuplicate(error)) {
        return "duplicate";
      }
      return Errors.isFailedCheck(error) ? "check" : "failed " + error;
    }
  }
}
