package accordd;

import com.datastax.oss.driver.api.core.AllNodesFailedException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverTimeoutException;
import com.datastax.oss.driver.api.core.connection.ClosedConnectionException;
import com.datastax.oss.driver.api.core.connection.HeartbeatException;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.servererrors.OverloadedException;
import com.datastax.oss.driver.api.core.servererrors.ReadTimeoutException;
import com.datastax.oss.driver.api.core.servererrors.UnavailableException;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** What the retry loops of {@link RequestIds} and {@link Feed} share. */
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

  /** Sends a statement without speculative execution, and throws unless a node sends a result. */
  static ResultSet send(CqlSession session, Statement<?> statement) {
    // A retry by the driver would hide that an earlier attempt may have been applied.
    ResultSet result = session.execute(statement.setIdempotent(false));
    // For an ignored error the driver makes up an empty result.
    if (result.getExecutionInfo().getResponseSizeInBytes() < 0) {
      throw new IgnoredErrorException();
    }
    return result;
  }

  /** Whether the same request may succeed later or on another node. */
  static boolean isTransient(RuntimeException error) {
    return error instanceof AllNodesFailedException
        || error instanceof ClosedConnectionException
        || error instanceof DriverTimeoutException
        || error instanceof HeartbeatException
        || error instanceof IgnoredErrorException
        || error instanceof OverloadedException
        || error instanceof ReadTimeoutException
        || error instanceof UnavailableException;
  }

  /** Whether the limit has passed since a value of {@link System#nanoTime}. */
  static boolean hasPassed(Duration limit, long began) {
    return Duration.ofNanos(System.nanoTime() - began).compareTo(limit) >= 0;
  }

  /** Pauses for up to about a second. */
  static void backOff(int failures) throws InterruptedException {
    Thread.sleep(1 + ThreadLocalRandom.current().nextLong(1L << Math.min(failures, 10)));
  }
}
