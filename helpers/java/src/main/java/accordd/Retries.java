package accordd;

import accordd.Transaction.UnknownOutcomeException;
import com.datastax.oss.driver.api.core.AllNodesFailedException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverException;
import com.datastax.oss.driver.api.core.DriverTimeoutException;
import com.datastax.oss.driver.api.core.RequestThrottlingException;
import com.datastax.oss.driver.api.core.connection.ClosedConnectionException;
import com.datastax.oss.driver.api.core.connection.HeartbeatException;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.servererrors.FunctionFailureException;
import com.datastax.oss.driver.api.core.servererrors.OverloadedException;
import com.datastax.oss.driver.api.core.servererrors.QueryValidationException;
import com.datastax.oss.driver.api.core.servererrors.ReadTimeoutException;
import com.datastax.oss.driver.api.core.servererrors.UnavailableException;
import com.datastax.oss.driver.api.core.type.codec.CodecNotFoundException;
import java.time.Duration;

/** Sends a request again, and keeps track of whether it may have been applied. */
final class Retries {
  // It must stay well below the nodes' outcome_retention, after which a write would execute again.
  static final Duration TIME = Duration.ofSeconds(30);

  private static final class IgnoredErrorException extends IllegalStateException {
    private static final long serialVersionUID = 1;

    IgnoredErrorException() {
      super("the retry policy has ignored an error");
    }
  }

  private Retries() {}

  /** Sends a statement, and throws unless a node sends a result. */
  static ResultSet send(CqlSession session, Statement<?> statement) {
    ResultSet result = session.execute(statement);
    // For an ignored error the driver makes up an empty result, which looks like that of a write.
    if (result.getExecutionInfo().getResponseSizeInBytes() < 0) {
      throw new IgnoredErrorException();
    }
    return result;
  }

  /** Sends a write whose payload has an id, until its outcome is known or the time is up. */
  static ResultSet sendWrite(CqlSession session, Statement<?> write, Deadline deadline) {
    Deadline resends = deadline.within(TIME);
    boolean mayBeApplied = false;
    for (int failures = 1; ; failures++) {
      Statement<?> attempt = null;
      try {
        // The driver then neither speculates, nor hides an error after which it may be applied.
        attempt = deadline.limit(session, write.setIdempotent(false));
        return send(session, attempt);
      } catch (RuntimeException error) {
        // Of the refusals, only a conflict is stored under the id, and so holds for all attempts.
        if (Transaction.isConflict(error)) {
          throw error;
        }
        boolean isRefused = attempt == null || isRefused(error);
        mayBeApplied |= !isRefused && !isDeclined(error);
        if (isRefused || !resends.backOff(failures)) {
          throw mayBeApplied ? new UnknownOutcomeException(error) : error;
        }
      }
    }
  }

  /** Whether the same request may succeed later or on another node. */
  static boolean isTransient(RuntimeException error) {
    return isDeclined(error)
        || error instanceof ClosedConnectionException
        || error instanceof DriverTimeoutException
        || error instanceof HeartbeatException
        || error instanceof ReadTimeoutException;
  }

  /** Whether no node has applied a write that is not idempotent, although one may do so later. */
  private static boolean isDeclined(RuntimeException error) {
    return error instanceof AllNodesFailedException
        || error instanceof IgnoredErrorException
        || error instanceof OverloadedException
        || error instanceof RequestThrottlingException
        || error instanceof UnavailableException;
  }

  /** Whether a node has rejected the statement, or the driver could not encode it. */
  private static boolean isRefused(RuntimeException error) {
    return error instanceof QueryValidationException
        || error instanceof FunctionFailureException
        || error instanceof CodecNotFoundException
        || !(error instanceof DriverException || isDeclined(error));
  }
}
