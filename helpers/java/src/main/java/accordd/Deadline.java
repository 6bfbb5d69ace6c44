package accordd;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverTimeoutException;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverExecutionProfile;
import com.datastax.oss.driver.api.core.cql.Statement;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;

/** The end of a call. */
final class Deadline {
  /** The timeout of a call that has none. The driver's timer cannot count much further. */
  static final Duration NEVER = Duration.ofDays(36_500);

  private final long began = System.nanoTime();
  private final Duration timeout;

  Deadline(Duration timeout) {
    if (timeout.isNegative()) {
      throw new IllegalArgumentException("a timeout must be zero or more, got " + timeout);
    }
    this.timeout = shorter(timeout, NEVER);
  }

  private static Duration shorter(Duration one, Duration other) {
    return one.compareTo(other) < 0 ? one : other;
  }

  private Duration left() {
    Duration left = timeout.minusNanos(System.nanoTime() - began);
    return left.isNegative() ? Duration.ZERO : left;
  }

  /** This deadline, or an earlier one that is {@code limit} from now. */
  Deadline within(Duration limit) {
    return new Deadline(shorter(left(), limit));
  }

  /** Shortens the statement's timeout to the time that is left. Throws if none is. */
  Statement<?> limit(CqlSession session, Statement<?> statement) {
    if (timeout.equals(NEVER)) {
      return statement;
    }
    Duration left = left();
    if (left.isZero()) {
      throw new DriverTimeoutException("the deadline has passed");
    }
    Duration usual = statement.getTimeout();
    if (usual == null) {
      usual = profile(session, statement).getDuration(DefaultDriverOption.REQUEST_TIMEOUT);
    }
    // The driver takes zero for no timeout.
    return usual.isZero() || left.compareTo(usual) < 0 ? statement.setTimeout(left) : statement;
  }

  private static DriverExecutionProfile profile(CqlSession session, Statement<?> statement) {
    if (statement.getExecutionProfile() != null) {
      return statement.getExecutionProfile();
    }
    String name = statement.getExecutionProfileName();
    var config = session.getContext().getConfig();
    return config.getProfile(Objects.requireNonNullElse(name, DriverExecutionProfile.DEFAULT_NAME));
  }

  /**
   * Pauses for up to about a second. Returns false if the thread is interrupted, or at once if no
   * time would be left after the pause.
   */
  boolean backOff(int failures) {
    long longest = Duration.ofMillis(1L << Math.min(failures, 10)).toNanos();
    long pause = ThreadLocalRandom.current().nextLong(longest);
    if (pause >= left().toNanos()) {
      return false;
    }
    LockSupport.parkNanos(pause);
    return !Thread.currentThread().isInterrupted();
  }
}
