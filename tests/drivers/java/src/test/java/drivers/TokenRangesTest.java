package drivers;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.metadata.token.TokenRange;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.Test;

/** Scans the tables of token_ranges.py by the ranges that the driver computes. */
public final class TokenRangesTest {
  private static final List<String> SCANS =
      List.of(
          "SELECT k FROM transactional WHERE token(k) > ? AND token(k) <= ?",
          "SELECT k FROM transactional WHERE token(k) > ? AND token(k) <= ? AND tag = 0",
          "SELECT k FROM by_v WHERE token(v) > ? AND token(v) <= ?",
          "SELECT k FROM eventual WHERE token(k) > ? AND token(k) <= ?",
          "SELECT k FROM eventual WHERE token(k) > ? AND token(k) <= ? AND tag = 0");

  @Test
  public void theRangesHaveEveryRowOnce() {
    try (CqlSession session = Cluster.sessionBuilder().withKeyspace("ring").build()) {
      var ring = session.getMetadata().getTokenMap().orElseThrow();
      var ranges = ring.getTokenRanges().stream().flatMap(it -> it.unwrap().stream()).toList();
      var minimum = ring.parse(Long.toString(Long.MIN_VALUE));
      var last = ranges.stream().filter(range -> range.getEnd().equals(minimum)).toList();
      for (String scan : SCANS) {
        assertEquals(scan, IntStream.range(0, 100).boxed().toList(), keys(session, scan, ranges));
        assertTrue("the last range must have rows", keys(session, scan, last).size() > 0);
      }
    }
  }

  private static List<Integer> keys(CqlSession session, String scan, List<TokenRange> ranges) {
    var keys = new ArrayList<Integer>();
    var prepared = session.prepare(scan);
    for (TokenRange range : ranges) {
      var bound = prepared.bind().setToken(0, range.getStart()).setToken(1, range.getEnd());
      for (var row : session.execute(bound.setPageSize(7))) {
        keys.add(row.getInt(0));
      }
    }
    return keys.stream().sorted().toList();
  }
}
