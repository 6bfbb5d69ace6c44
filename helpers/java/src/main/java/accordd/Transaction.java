package accordd;

import com.datastax.oss.driver.api.core.AllNodesFailedException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverTimeoutException;
import com.datastax.oss.driver.api.core.connection.ClosedConnectionException;
import com.datastax.oss.driver.api.core.connection.HeartbeatException;
import com.datastax.oss.driver.api.core.cql.BoundStatement;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.servererrors.FunctionFailureException;
import com.datastax.oss.driver.api.core.servererrors.InvalidQueryException;
import com.datastax.oss.driver.api.core.servererrors.OverloadedException;
import com.datastax.oss.driver.api.core.servererrors.QueryValidationException;
import com.datastax.oss.driver.api.core.servererrors.ReadTimeoutException;
import com.datastax.oss.driver.api.core.servererrors.UnavailableException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.regex.Pattern;

/**
 * One attempt of an interactive transaction, or a snapshot.
 *
 * <p>Only the statements that go through it belong to the transaction. After one has failed, it
 * cannot commit.
 *
 * <p>This file needs no other of its package, so it also works as a copy.
 */
public final class Transaction {
  private static final String STATE = "accord.transaction";
  private static final int ATTEMPTS = 32;
  private static final String SPACE_OR_COMMENT = "\\s|(?:--|//)[^\\r\\n]*|/\\*.*?\\*/";
  private static final Pattern ENDING =
      Pattern.compile("(?is)(?>" + SPACE_OR_COMMENT + ")*+(COMMIT|ROLLBACK)\\b");
  // It must stay well below the nodes' outcome_retention, after which a COMMIT would execute again.
  private static final Duration COMMIT_RETRY_TIME = Duration.ofSeconds(30);

  private final CqlSession session;
  private final int number;
  private ByteBuffer state = ByteBuffer.allocate(0);
  private RuntimeException failure;

  /** The transaction may have committed. After any other exception it has not. */
  public static final class UnknownOutcomeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    UnknownOutcomeException(Throwable cause) {
      super("the transaction may have committed", cause);
    }
  }

  private Transaction(CqlSession session, int number) {
    this.session = session;
    this.number = number;
  }

  /** Runs the body and commits, unless it throws. Retries conflicts and transient failures. */
  public static <T> T run(CqlSession session, Function<Transaction, T> body) {
    for (int attempt = 1; ; attempt++) {
      try {
        return new Transaction(session, attempt).attempt(body);
      } catch (RuntimeException error) {
        if (attempt == ATTEMPTS || !mayRunAgain(error) || !backOff(attempt)) {
          throw error;
        }
      }
    }
  }

  /** Runs the body once on one snapshot. It may scan, and must fetch all its pages itself. */
  public static <T> T readOnly(CqlSession session, Function<Transaction, T> body) {
    var transaction = new Transaction(session, 1);
    transaction.execute("START TRANSACTION READ ONLY");
    try {
      return body.apply(transaction);
    } finally {
      try {
        transaction.send(SimpleStatement.newInstance("COMMIT"));
      } catch (RuntimeException ignored) {
        // The reads are right in any case, and the snapshot expires by itself.
      }
    }
  }

  /** Whether a snapshot cannot go on, so that its reads must start again. */
  public static boolean isSnapshotLost(Throwable error) {
    return error instanceof InvalidQueryException
        && error.getMessage().startsWith("snapshot lost:");
  }

  /** Whether another transaction has changed what this one had read. */
  public static boolean isConflict(Throwable error) {
    return error instanceof InvalidQueryException
        && error.getMessage().startsWith("transaction conflict:");
  }

  /** Runs a text with values for its markers. It refuses COMMIT and ROLLBACK. */
  public ResultSet execute(String text, Object... values) {
    return execute(SimpleStatement.newInstance(text, values));
  }

  /** Runs a simple, bound or batch statement. */
  public synchronized ResultSet execute(Statement<?> statement) {
    if (failure != null) {
      throw failure;
    }
    try {
      if (ENDING.matcher(textOf(statement)).lookingAt()) {
        throw new IllegalArgumentException(
            "the body cannot end its transaction; return to commit, or throw to roll back");
      }
      ResultSet result = send(statement);
      ByteBuffer next = result.getExecutionInfo().getIncomingPayload().get(STATE);
      if (next == null || !next.hasRemaining()) {
        throw new IllegalStateException("the response has no state; a proxy may drop payloads");
      }
      state = next;
      return result;
    } catch (RuntimeException error) {
      failure = error;
      throw error;
    }
  }

  private static String textOf(Statement<?> statement) {
    if (statement instanceof BoundStatement bound) {
      return bound.getPreparedStatement().getQuery();
    }
    return statement instanceof SimpleStatement simple ? simple.getQuery() : "";
  }

  private ResultSet send(Statement<?> statement) {
    var payload = new HashMap<>(statement.getCustomPayload());
    payload.put(STATE, state);
    // The nodes let a transaction go first that has lost several times.
    payload.put("accord.attempt", StandardCharsets.UTF_8.encode(Integer.toString(number)));
    ResultSet result = session.execute(statement.setCustomPayload(payload));
    // For an ignored error the driver makes up a result, which looks like that of a COMMIT.
    if (result.getExecutionInfo().getResponseSizeInBytes() < 0) {
      throw new IllegalStateException("the retry policy has ignored an error");
    }
    return result;
  }

  private <T> T attempt(Function<Transaction, T> body) {
    execute("START TRANSACTION");
    T result;
    try {
      result = body.apply(this);
    } catch (RuntimeException | AssertionError error) {
      end(false);
      // The error may come from rows that never existed together. A conflict then replaces it.
      var check = Map.of("accord.check_reads", ByteBuffer.allocate(1));
      send(SimpleStatement.newInstance("ROLLBACK").setCustomPayload(check));
      throw error;
    }
    end(true);
    commit();
    return result;
  }

  private synchronized void end(boolean commits) {
    if (failure != null && (commits || mayRunAgain(failure))) {
      throw failure;
    }
    failure = new IllegalStateException("the transaction has ended");
  }

  private void commit() {
    long began = System.nanoTime();
    for (int sent = 1; ; sent++) {
      try {
        // A retry by the driver would hide that an earlier COMMIT may have been applied.
        send(SimpleStatement.newInstance("COMMIT").setIdempotent(false));
        return;
      } catch (RuntimeException error) {
        boolean refused =
            error instanceof QueryValidationException || error instanceof FunctionFailureException;
        // Of the refusals, only a conflict also holds for an earlier COMMIT.
        if (isConflict(error) || (refused && sent == 1)) {
          throw error;
        }
        if (refused || !backOff(sent) || System.nanoTime() - began > COMMIT_RETRY_TIME.toNanos()) {
          throw new UnknownOutcomeException(error);
        }
      }
    }
  }

  private static boolean mayRunAgain(RuntimeException error) {
    return isConflict(error)
        || error instanceof AllNodesFailedException
        || error instanceof ClosedConnectionException
        || error instanceof DriverTimeoutException
        || error instanceof HeartbeatException
        || error instanceof OverloadedException
        || error instanceof ReadTimeoutException
        || error instanceof UnavailableException;
  }

  /** Returns false if the thread is interrupted. */
  private static boolean backOff(int failures) {
    long longest = Duration.ofMillis(1L << Math.min(failures, 10)).toNanos();
    LockSupport.parkNanos(ThreadLocalRandom.current().nextLong(longest));
    return !Thread.currentThread().isInterrupted();
  }
}
