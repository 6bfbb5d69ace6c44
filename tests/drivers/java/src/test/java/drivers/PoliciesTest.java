package drivers;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import accordd.Transaction;
import com.datastax.oss.driver.api.core.ConsistencyLevel;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.context.DriverContext;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Row;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.retry.RetryVerdict;
import com.datastax.oss.driver.api.core.session.Request;
import com.datastax.oss.driver.internal.core.retry.DefaultRetryPolicy;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.junit.AfterClass;
import org.junit.BeforeClass;
import org.junit.Test;

/** Tests interactive transactions and snapshots with speculative execution and retries. */
public final class PoliciesTest {
  private static final String GET = "SELECT units FROM shop.stock WHERE id = ?";
  private static final String SET = "UPDATE shop.stock SET units = ? WHERE id = ?";
  private static CqlSession session;

  /** Retries as by default, but ignores that the level THREE is unavailable. */
  public static final class Ignoring extends DefaultRetryPolicy {
    /** The driver calls it. */
    public Ignoring(DriverContext context, String profile) {
      super(context, profile);
    }

    @Override
    public RetryVerdict onUnavailableVerdict(
        Request request, ConsistencyLevel level, int required, int alive, int retries) {
      return level == ConsistencyLevel.THREE ? RetryVerdict.IGNORE : RetryVerdict.RETRY_NEXT;
    }
  }

  /** Opens a session that sends every request to all nodes at once. */
  @BeforeClass
  public static void connect() {
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(Cluster.CONTACT))
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofSeconds(15))
            .withBoolean(DefaultDriverOption.REQUEST_DEFAULT_IDEMPOTENCE, true)
            .withClass(DefaultDriverOption.RETRY_POLICY_CLASS, Ignoring.class)
            .withString(
                DefaultDriverOption.SPECULATIVE_EXECUTION_POLICY_CLASS,
                "ConstantSpeculativeExecutionPolicy")
            .withInt(DefaultDriverOption.SPECULATIVE_EXECUTION_MAX, 3)
            .withDuration(DefaultDriverOption.SPECULATIVE_EXECUTION_DELAY, Duration.ZERO)
            .withDuration(DefaultDriverOption.NETTY_TIMER_TICK_DURATION, Duration.ofMillis(1))
            .build();
    session = Cluster.sessionBuilder().withConfigLoader(config).build();
  }

  /** Closes the shared session. */
  @AfterClass
  public static void disconnect() {
    session.close();
  }

  @Test
  public void noUpdateIsLost() throws Exception {
    executeOnce(SET, 0, 20);
    var get = session.prepare(GET).bind(20);
    var reads = new AtomicInteger();
    var speculations = new AtomicInteger();
    Function<Transaction, Integer> increment =
        txn -> {
          var result = txn.execute(get);
          reads.incrementAndGet();
          speculations.addAndGet(result.getExecutionInfo().getSpeculativeExecutionCount());
          txn.execute(SET, result.one().getInt(0) + 1, 20);
          return 1;
        };
    Callable<Integer> client =
        () -> {
          try {
            return Transaction.run(session, increment);
          } catch (RuntimeException error) {
            assertTrue(error.toString(), Transaction.isConflict(error));
            return 0;
          }
        };
    var pool = Executors.newFixedThreadPool(8);
    var outcomes = pool.invokeAll(Collections.nCopies(80, client));
    pool.shutdown();
    int commits = 0;
    for (var outcome : outcomes) {
      commits += outcome.get();
    }
    assertEquals(commits, units(20));
    assertTrue("commits and conflicts", commits > 0 && reads.get() > commits);
    assertTrue("speculation", speculations.get() > 0);
  }

  @Test
  public void snapshotsKeepTheirRowsAndNoneStaysOpen() throws InterruptedException {
    String setAll = "UPDATE shop.stock SET units = ? WHERE id IN (30, 31, 32)";
    String getAll = "SELECT units FROM shop.stock WHERE id IN (30, 31, 32)";
    var speculations = new AtomicInteger();
    executeOnce(setAll, 0);
    for (int round = 0; round < 80; round++) {
      int next = round + 1;
      Function<ResultSet, List<Integer>> overwriteAndRead =
          result -> {
            speculations.addAndGet(result.getExecutionInfo().getSpeculativeExecutionCount());
            executeOnce(setAll, next);
            return result.map(row -> row.getInt(0)).all();
          };
      List<Integer> units;
      if (round % 4 == 0) {
        var get = SimpleStatement.newInstance(getAll).setPageSize(2);
        units = Transaction.readOnly(session, txn -> overwriteAndRead.apply(txn.execute(get)));
      } else {
        var get = SimpleStatement.newInstance(getAll + " USING SNAPSHOT").setPageSize(2);
        units = overwriteAndRead.apply(session.execute(get));
      }
      assertEquals(List.of(round, round, round), units);
    }
    assertTrue("speculation", speculations.get() > 0);
    // A snapshot that had stayed open would reach idle_max, which is twice as long.
    var open = SimpleStatement.newInstance("SELECT idle_ms FROM accord.snapshots");
    for (var node : session.getMetadata().getNodes().values()) {
      var ofNode = open.setNode(node).setIdempotent(false);
      for (Row row = session.execute(ofNode).one(); row != null; ) {
        assertTrue("a snapshot stays open", row.getLong(0) < 30_000);
        Thread.sleep(50);
        row = session.execute(ofNode).one();
      }
    }
  }

  @Test
  public void commitIsRepeatedAfterAnIgnoredError() {
    executeOnce(
        "CREATE KEYSPACE lone WITH replication = "
            + "{'class': 'SimpleStrategy', 'replication_factor': 1}");
    executeOnce("CREATE TABLE lone.t (p int PRIMARY KEY) WITH transactional_mode = 'off'");
    var unavailable =
        SimpleStatement.newInstance("DELETE FROM lone.t WHERE p = 1")
            .setConsistencyLevel(ConsistencyLevel.THREE)
            .setIdempotent(false);
    assertEquals(0, session.execute(unavailable).getColumnDefinitions().size());
    executeOnce(SET, 0, 21);
    var isArmed = new AtomicBoolean(true);
    Transaction.run(replacing("COMMIT", unavailable, isArmed), txn -> txn.execute(SET, 1, 21));
    assertFalse(isArmed.get());
    assertEquals(1, units(21));
  }

  @Test
  public void rowsWithoutStateAreAnError() {
    var stateless = replacing(GET, SimpleStatement.newInstance(GET, 1), new AtomicBoolean(true));
    assertThrows(
        IllegalStateException.class, () -> Transaction.run(stateless, txn -> txn.execute(GET, 1)));
  }

  @Test
  public void commentsNeitherHideNorImitateCommit() {
    executeOnce(SET, 0, 22);
    for (String commit : List.of("/* a\n**/COMMIT", "-- a\r// b\n commit work")) {
      Function<Transaction, Object> committing =
          txn -> List.of(txn.execute(SET, 1, 22), txn.execute(commit));
      assertThrows(IllegalArgumentException.class, () -> Transaction.run(session, committing));
    }
    String get = "-- commit\n/* a */ SELECT units AS /* b */ commit FROM shop.stock WHERE id = 22";
    assertEquals(0, Transaction.run(session, txn -> txn.execute(get)).one().getInt(0));
  }

  /** A session that executes another statement in place of the first with this text. */
  private static CqlSession replacing(String text, SimpleStatement other, AtomicBoolean isArmed) {
    InvocationHandler execute =
        (proxy, method, arguments) -> {
          var statement = (SimpleStatement) arguments[0];
          boolean isReplaced = statement.getQuery().equals(text) && isArmed.getAndSet(false);
          return session.execute(isReplaced ? other : statement);
        };
    Class<?>[] types = {CqlSession.class};
    return (CqlSession) Proxy.newProxyInstance(CqlSession.class.getClassLoader(), types, execute);
  }

  private static void executeOnce(String text, Object... values) {
    session.execute(SimpleStatement.newInstance(text, values).setIdempotent(false));
  }

  private static int units(int item) {
    return session.execute(GET, item).one().getInt(0);
  }
}
