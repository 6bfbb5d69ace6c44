import accordd.Feed;
import accordd.RequestIds;
import accordd.Transaction;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import java.time.Duration;
import java.util.List;
import java.util.UUID;

/** Uses each part of the installed Java package. */
public final class App {
  /** Started by packages.py with HOST, PORT and an account's id. */
  public static void main(String[] args) throws InterruptedException {
    String get = "SELECT balance FROM bank.accounts WHERE id = " + args[2];
    String put = "UPDATE bank.accounts SET balance = ? WHERE id = " + args[2];
    System.out.println("version: " + Feed.class.getPackage().getImplementationVersion());
    var timeout = Duration.ofMinutes(1);
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(args[0] + ":" + args[1]))
            .withString(DefaultDriverOption.LOAD_BALANCING_LOCAL_DATACENTER, "datacenter1")
            .withDuration(DefaultDriverOption.CONNECTION_INIT_QUERY_TIMEOUT, timeout)
            .withDuration(DefaultDriverOption.CONTROL_CONNECTION_TIMEOUT, timeout)
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, timeout)
            .withInt(DefaultDriverOption.NETTY_IO_SHUTDOWN_QUIET_PERIOD, 0)
            .withInt(DefaultDriverOption.NETTY_ADMIN_SHUTDOWN_QUIET_PERIOD, 0)
            .build();
    try (CqlSession session = CqlSession.builder().withConfigLoader(config).build()) {
      var feed = new Feed(session, "bank.accounts", "now");
      Feed.Event event = feed.next();
      var open = SimpleStatement.newInstance(put + " IF balance = null", 10);
      var id = UUID.randomUUID();
      for (int sent = 0; sent < 2; sent++) {
        System.out.println("applied: " + RequestIds.executeOnce(session, open, id).wasApplied());
      }
      int before =
          Transaction.readOnly(
              session,
              snapshot -> {
                Transaction.run(
                    session, txn -> txn.execute(put, txn.execute(get).one().getInt(0) + 1));
                return snapshot.execute(get).one().getInt(0);
              });
      System.out.println("snapshot: " + before);
      while (!event.json().contains("\"balance\":11")) {
        event = feed.next();
      }
      System.out.println("feed: 11");
    }
  }
}
