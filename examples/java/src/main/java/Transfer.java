import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverException;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.BoundStatement;
import com.datastax.oss.driver.api.core.servererrors.QueryValidationException;
import com.datastax.oss.driver.api.core.type.codec.TypeCodecs;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/**
 * Transfers money between two accounts exactly once.
 *
 * <p>After a timeout or a broken connection, the transaction may already have committed. Retrying
 * is safe here because every attempt carries the same request id: accordd applies the first attempt
 * and returns its result to the others.
 */
public final class Transfer {
  private static final String TRANSFER =
      """
      BEGIN TRANSACTION
        LET payer = (SELECT balance FROM example.accounts WHERE id = ?);
        LET payee = (SELECT balance FROM example.accounts WHERE id = ?);
        IF payer.balance >= ? AND payee.balance IS NOT NULL THEN
          UPDATE example.accounts SET balance -= ? WHERE id = ?;
          UPDATE example.accounts SET balance += ? WHERE id = ?;
        END IF
      COMMIT TRANSACTION
      """;
  // All attempts must end within 10 minutes, after which the request id expires.
  private static final int ATTEMPTS = 5;

  private static void executeOnce(CqlSession session, BoundStatement statement, UUID requestId)
      throws InterruptedException {
    var id = TypeCodecs.UUID.encode(requestId, session.getContext().getProtocolVersion());
    var request = statement.setCustomPayload(Map.of("accord.request_id", id)).setIdempotent(true);
    for (int attempt = 1; ; attempt++) {
      try {
        session.execute(request);
        return;
      } catch (DriverException error) {
        if (error instanceof QueryValidationException || attempt == ATTEMPTS) {
          throw error;
        }
        Thread.sleep(attempt * 1000L);
      }
    }
  }

  /** Takes an optional contact point, HOST:PORT. */
  public static void main(String[] args) throws InterruptedException {
    String contact = args.length > 0 ? args[0] : "127.0.0.1:9042";
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(contact))
            .withString(DefaultDriverOption.LOAD_BALANCING_LOCAL_DATACENTER, "datacenter1")
            // The default of 2 seconds expires before the server can report an unknown outcome.
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofSeconds(15))
            .build();
    try (CqlSession session = CqlSession.builder().withConfigLoader(config).build()) {
      // IF NOT EXISTS makes the setup statements safe to resend.
      session.execute(
          "CREATE KEYSPACE IF NOT EXISTS example"
              + " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
      session.execute(
          "CREATE TABLE IF NOT EXISTS example.accounts (id uuid PRIMARY KEY, balance bigint)");
      UUID payer = UUID.randomUUID();
      UUID payee = UUID.randomUUID();
      for (UUID account : List.of(payer, payee)) {
        session.execute(
            "INSERT INTO example.accounts (id, balance) VALUES (?, 100) IF NOT EXISTS", account);
      }

      long amount = 10;
      var transfer =
          session.prepare(TRANSFER).bind(payer, payee, amount, amount, payer, amount, payee);
      UUID requestId = UUID.randomUUID();
      executeOnce(session, transfer, requestId);
      executeOnce(session, transfer, requestId); // A duplicate changes nothing.

      for (UUID account : List.of(payer, payee)) {
        var rows = session.execute("SELECT balance FROM example.accounts WHERE id = ?", account);
        System.out.println("balance: " + rows.one().getLong("balance"));
      }
    }
  }
}
