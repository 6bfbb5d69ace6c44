package accordd;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.BoundStatement;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.cql.Statement;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Function;
import java.util.regex.Pattern;

/**
 * One attempt of an interactive transaction, or a snapshot.
 *
 * <p>Only the statements that go through it belong to the transaction. After one has failed, it
 * cannot commit.
 */
public final class Transaction {
  private static final String STATE = "accord.transaction";
  private static final int ATTEMPTS = 32;
  private static final String SPACE_OR_COMMENT = "\\s|(?:--|//)[^\\r\\n]*|/\\*.*?\\*/";
  private static final Pattern ENDING =
      Pattern.compile("(?is)(?>" + SPACE_OR_COMMENT + ")*+(COMMIT|ROLLBACK)\\b");

  private final CqlSession session;
  private final int number;
  private final Deadline deadline;
  private boolean hasSentCommit;
  private ByteBuffer state = ByteBuffer.allocate(0);
  private RuntimeException failure;

  /** The transaction may have committed. After any other exception it has not. */
  public static final class UnknownOutcomeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    UnknownOutcomeException(Throwable cause) {
      super("the transaction may have committed", cause);
    }
  }

  private Transaction(CqlSession session, int number, Deadline deadline) {
    this.session = session;
    this.number = number;
    this.deadline = deadline;
  }

  /** Runs the body and commits, unless it throws. Retries conflicts and transient failures. */
  public static <T> T run(CqlSession session, Function<Transaction, T> body) {
    return run(session, body, Deadline.NEVER);
  }

  /** Like {@link #run(CqlSession, Function)}, with a limit for the whole call. */
  public static <T> T run(CqlSession session, Function<Transaction, T> body, Duration timeout) {
    var deadline = new Deadline(timeout);
    for (int attempt = 1; ; attempt++) {
      var transaction = new Transaction(session, attempt, deadline);
      try {
        return transaction.attempt(body);
      } catch (RuntimeException error) {
        // COMMIT waits for the end of a transient failure by itself.
        boolean repeats = transaction.hasSentCommit ? isConflict(error) : mayRunAgain(error);
        if (attempt == ATTEMPTS || !repeats || !deadline.backOff(attempt)) {
          throw error;
        }
      }
    }
  }

  /** Runs the body once on one snapshot. It may scan, and must fetch all its pages itself. */
  public static <T> T readOnly(CqlSession session, Function<Transaction, T> body) {
    var transaction = new Transaction(session, 1, new Deadline(Deadline.NEVER));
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
    return Errors.reason(error).startsWith("snapshot lost:");
  }

  /** Whether another transaction has changed what this one had read. */
  public static boolean isConflict(Throwable error) {
    return Errors.reason(error).startsWith("transaction conflict:");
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
    return Retries.send(session, deadline.limit(session, withState(statement)));
  }

  private Statement<?> withState(Statement<?> statement) {
    var payload = new HashMap<>(statement.getCustomPayload());
    payload.put(STATE, state);
    // The nodes let a transaction go first that has lost several times.
    payload.put("accord.attempt", StandardCharsets.UTF_8.encode(Integer.toString(number)));
    return statement.setCustomPayload(payload);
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
    hasSentCommit = true;
    Retries.sendWrite(session, withState(SimpleStatement.newInstance("COMMIT")), deadline);
    return result;
  }

  private synchronized void end(boolean commits) {
    if (failure != null && (commits || mayRunAgain(failure))) {
      throw failure;
    }
    failure = new IllegalStateException("the transaction has ended");
  }

  private static boolean mayRunAgain(RuntimeException error) {
    return isConflict(error) || Retries.isTransient(error);
  }
}
