package accordd;

import accordd.Transaction.UnknownOutcomeException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverException;
import com.datastax.oss.driver.api.core.ProtocolVersion;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.servererrors.FunctionFailureException;
import com.datastax.oss.driver.api.core.servererrors.QueryValidationException;
import com.datastax.oss.driver.api.core.type.codec.CodecNotFoundException;
import com.datastax.oss.driver.api.core.type.codec.TypeCodecs;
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
    Objects.requireNonNull(requestId, "requestId is null; create one for each operation");
    var payload = new HashMap<>(statement.getCustomPayload());
    payload.put("accord.request_id", TypeCodecs.UUID.encode(requestId, ProtocolVersion.DEFAULT));
    Statement<?> request = statement.setCustomPayload(payload);
    long began = System.nanoTime();
    for (int sent = 1; ; sent++) {
      try {
        return Retries.send(session, request);
      } catch (RuntimeException error) {
        if (isRefused(error) && sent == 1) {
          throw error;
        }
        if (isRefused(error) || Retries.hasPassed(Retries.TIME, began)) {
          throw new UnknownOutcomeException(error);
        }
        try {
          Retries.backOff(sent);
        } catch (InterruptedException interrupt) {
          Thread.currentThread().interrupt();
          throw new UnknownOutcomeException(error);
        }
      }
    }
  }

  /** Whether a node has rejected the statement, or the driver could not send it. */
  private static boolean isRefused(RuntimeException error) {
    return error instanceof QueryValidationException
        || error instanceof FunctionFailureException
        || error instanceof CodecNotFoundException
        || !(error instanceof DriverException || Retries.isTransient(error));
  }
}
