package accordd;

import accordd.Transaction.UnknownOutcomeException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.ProtocolVersion;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.type.codec.TypeCodecs;
import java.time.Duration;
import java.util.HashMap;
import java.util.Objects;
import java.util.UUID;

/** Writes that take effect once, however often they are sent. */
public final class RequestIds {
  private RequestIds() {}

  /**
   * Executes a write under a request id, and repeats it for up to 30 s after a timeout, an overload
   * or a lost node. Another call with the same id is safe within the nodes' outcome_retention.
   *
   * @throws UnknownOutcomeException if the write may have been applied. After any other exception,
   *     this call has not applied it.
   */
  public static ResultSet executeOnce(CqlSession session, Statement<?> statement, UUID requestId) {
    return executeOnce(session, statement, requestId, Deadline.NEVER);
  }

  /** Like {@link #executeOnce(CqlSession, Statement, UUID)}, with a limit for the whole call. */
  public static ResultSet executeOnce(
      CqlSession session, Statement<?> statement, UUID requestId, Duration timeout) {
    Objects.requireNonNull(requestId, "requestId is null; create one for each operation");
    var payload = new HashMap<>(statement.getCustomPayload());
    payload.put("accord.request_id", TypeCodecs.UUID.encode(requestId, ProtocolVersion.DEFAULT));
    return Retries.sendWrite(session, statement.setCustomPayload(payload), new Deadline(timeout));
  }
}
