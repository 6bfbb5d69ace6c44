package drivers;

import static accordd.RequestIds.executeOnce;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import accordd.Feed;
import accordd.Transaction.UnknownOutcomeException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverTimeoutException;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.cql.Statement;
import com.datastax.oss.driver.api.core.servererrors.InvalidQueryException;
import com.datastax.oss.driver.api.core.type.codec.CodecNotFoundException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntConsumer;
import org.junit.AfterClass;
import org.junit.BeforeClass;
import org.junit.Test;

/** Tests the request ids and the feed of the helper package. */
public final class HelpersTest {
  private static final String ADD = "UPDATE stock SET units += 1 WHERE id = ? IF EXISTS";
  private static final IntConsumer LOSE_EVERY_SECOND =
      request -> {
        if (request % 2 == 1) {
          throw new DriverTimeoutException("the response is lost");
        }
      };
  private static CqlSession session;

  /** Opens the session that all tests share. */
  @BeforeClass
  public static void connect() {
    session = Cluster.sessionBuilder().withKeyspace("shop").build();
    session.execute("UPDATE stock SET units = 0 WHERE id IN (40, 41, 42)");
    session.execute("CREATE TABLE prices (id int PRIMARY KEY, price int) WITH cdc = true");
    for (int price = 0; price < 6; price++) {
      session.execute("UPDATE prices SET price = ? WHERE id = 1", price);
    }
  }

  /** Closes the shared session. */
  @AfterClass
  public static void disconnect() {
    session.close();
  }

  @Test
  public void lostResponseIsReplacedByTheFirstResult() {
    var add = SimpleStatement.newInstance(ADD.replace("EXISTS", "units = 0"), 40);
    var id = UUID.randomUUID();
    assertTrue(executeOnce(intercepted(LOSE_EVERY_SECOND), add, id).wasApplied());
    assertTrue(executeOnce(session, add, id).wasApplied());
    assertFalse(executeOnce(session, add, UUID.randomUUID()).wasApplied());
    assertEquals(1, units(40));
  }

  @Test
  public void outcomeIsUnknownAfterLateRefusalOrInterrupt() {
    var add = SimpleStatement.newInstance(ADD, 41);
    var id = UUID.randomUUID();
    IntConsumer refuse =
        request -> {
          throw new InvalidQueryException(null, "the table was dropped");
        };
    var refusing = intercepted(LOSE_EVERY_SECOND.andThen(refuse));
    assertThrows(UnknownOutcomeException.class, () -> executeOnce(refusing, add, id));
    IntConsumer interrupt = request -> Thread.currentThread().interrupt();
    var interrupting = intercepted(interrupt.andThen(LOSE_EVERY_SECOND));
    assertThrows(UnknownOutcomeException.class, () -> executeOnce(interrupting, add, id));
    assertTrue(Thread.interrupted());
    assertEquals(1, units(41));
  }

  @Test
  public void badWritesAreRefusedAtOnce() {
    var add = SimpleStatement.newInstance(ADD, 42);
    var id = UUID.randomUUID();
    executeOnce(session, add, id);
    var other = SimpleStatement.newInstance(ADD, 43);
    assertThrows(InvalidQueryException.class, () -> executeOnce(session, other, id));
    var unencodable = SimpleStatement.newInstance(ADD, new Object());
    assertThrows(CodecNotFoundException.class, () -> executeOnce(session, unencodable, id));
    assertThrows(NullPointerException.class, () -> executeOnce(session, add, null));
    assertEquals(1, units(42));
  }

  @Test
  public void feedResumesWithoutGapsOrRepeats() throws InterruptedException {
    var feed = new Feed(intercepted(LOSE_EVERY_SECOND), "shop.prices", "oldest");
    var events = new ArrayList<Feed.Event>();
    for (int price = 0; price < 6; price++) {
      events.add(nextWrite(feed));
      String json = events.get(price).json();
      assertTrue(json, json.contains("{\"price\":" + price + "}"));
    }
    var resumed = new Feed(session, "shop.prices", events.get(3).cursor());
    assertEquals(events.get(4), nextWrite(resumed));
  }

  @Test
  public void snapshotOfTheFeedContinuesAfterAnError() throws InterruptedException {
    var feed = new Feed(intercepted(LOSE_EVERY_SECOND), "shop.prices", "snapshot", Duration.ZERO);
    List<Feed.Event> events = new ArrayList<>();
    int failures = 0;
    while (events.isEmpty() || events.get(events.size() - 1).cursor() == null) {
      try {
        events.add(feed.next());
      } catch (DriverTimeoutException lost) {
        failures++;
      }
    }
    assertTrue("several pages", failures > 1);
    assertNull(events.get(0).cursor());
    assertTrue(events.toString(), events.toString().contains("{\"price\":5}"));
  }

  @Test
  public void feedReportsBadInputAndInterrupts() {
    assertThrows(InvalidQueryException.class, new Feed(session, "shop.notes", "now")::next);
    assertThrows(InvalidQueryException.class, new Feed(session, "shop.prices", "newest")::next);
    assertThrows(NullPointerException.class, () -> new Feed(session, "shop.prices", null));
    var negative = Duration.ofSeconds(-1);
    assertThrows(IllegalArgumentException.class, () -> new Feed(session, "shop", "now", negative));
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, new Feed(session, "shop.prices", "now")::next);
  }

  private static Feed.Event nextWrite(Feed feed) throws InterruptedException {
    Feed.Event event = feed.next();
    while (!event.json().contains("\"values\"")) {
      event = feed.next();
    }
    return event;
  }

  /** A session with pages of one row, which passes each request's number to a hook once it ran. */
  private static CqlSession intercepted(IntConsumer hook) {
    var requests = new AtomicInteger();
    InvocationHandler execute =
        (proxy, method, arguments) -> {
          var result = session.execute(((Statement<?>) arguments[0]).setPageSize(1));
          hook.accept(requests.incrementAndGet());
          return result;
        };
    Class<?>[] types = {CqlSession.class};
    return (CqlSession) Proxy.newProxyInstance(CqlSession.class.getClassLoader(), types, execute);
  }

  private static int units(int item) {
    return session.execute("SELECT units FROM stock WHERE id = ?", item).one().getInt(0);
  }
}
