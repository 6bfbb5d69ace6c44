package accordd;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.ResultSet;
import com.datastax.oss.driver.api.core.cql.Row;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Objects;
import java.util.Queue;

/** An endless stream of events in serial order, without gaps or repeats. It is for one thread. */
public final class Feed {
  private static final String QUERY =
      "SELECT cursor, event FROM accord.feed WHERE tables = ? AND after = ?";
  // A node holds the query for 1.5 s if there is nothing new, and the driver's default is only 2 s.
  private static final Duration TIMEOUT = Duration.ofSeconds(15);

  private final CqlSession session;
  private final String tables;
  private final Duration retryFor;
  private final Queue<Event> ready = new ArrayDeque<>();
  private String after;
  private ByteBuffer pagingState;

  /**
   * A transaction, a heartbeat, or a part of a snapshot.
   *
   * @param cursor where to resume. Store it with the effects of the event. In a snapshot, it is
   *     null until the last event.
   * @param json the whole event as one JSON object
   */
  public record Event(String cursor, String json) {}

  /** Creates a feed that retries transient errors for 30 s. */
  public Feed(CqlSession session, String tables, String after) {
    this(session, tables, after, Retries.TIME);
  }

  /**
   * Creates a feed. The first call of {@link #next} contacts the cluster.
   *
   * @param tables a list such as "bank.accounts, shop"
   * @param after "oldest", "now", "snapshot" or a cursor
   * @param retryFor how long {@link #next} retries transient errors
   */
  public Feed(CqlSession session, String tables, String after, Duration retryFor) {
    if (retryFor.isNegative()) {
      throw new IllegalArgumentException("retryFor must be zero or more, got " + retryFor);
    }
    this.session = Objects.requireNonNull(session, "session is null");
    this.tables = Objects.requireNonNull(tables, "tables is null");
    this.after = Objects.requireNonNull(after, "after must be oldest, now, snapshot or a cursor");
    this.retryFor = retryFor;
  }

  /**
   * Waits for the next event. A heartbeat comes about once a second. After an exception, another
   * call continues from the same place.
   */
  public Event next() throws InterruptedException {
    while (ready.isEmpty()) {
      if (Thread.interrupted()) {
        throw new InterruptedException();
      }
      fetchWithRetries();
    }
    return ready.remove();
  }

  private void fetchWithRetries() throws InterruptedException {
    var deadline = new Deadline(retryFor);
    for (int failures = 1; ; failures++) {
      try {
        fetch();
        return;
      } catch (RuntimeException error) {
        if (!Retries.isTransient(error) || !deadline.backOff(failures)) {
          if (Thread.interrupted()) {
            throw new InterruptedException();
          }
          throw error;
        }
      }
    }
  }

  private void fetch() {
    var query = SimpleStatement.newInstance(QUERY, tables, after).setTimeout(TIMEOUT);
    // While a node holds the query, speculative execution would always start.
    ResultSet page = Retries.send(session, query.setIdempotent(false).setPagingState(pagingState));
    pagingState = page.getExecutionInfo().getPagingState();
    for (int left = page.getAvailableWithoutFetching(); left > 0; left--) {
      Row row = page.one();
      String cursor = row.getString(0);
      // A node repeats the cursor in a heartbeat if the feed has not advanced.
      if (!after.equals(cursor)) {
        ready.add(new Event(cursor, row.getString(1)));
        after = Objects.requireNonNullElse(cursor, after);
      }
    }
  }
}
