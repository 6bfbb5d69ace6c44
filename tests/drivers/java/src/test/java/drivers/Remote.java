package drivers;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.cql.Statement;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;

/** Sends the requests of remote.py with the Java driver. */
public final class Remote {
  private static final Duration SETUP_TIMEOUT = Duration.ofMinutes(3);

  private Remote() {}

  /** Takes the host, the port, and the delay of speculation in milliseconds. */
  public static void main(String[] args) {
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(args[0] + ":" + args[1]))
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, SETUP_TIMEOUT)
            .withDuration(DefaultDriverOption.CONNECTION_INIT_QUERY_TIMEOUT, SETUP_TIMEOUT)
            .withString(
                DefaultDriverOption.SPECULATIVE_EXECUTION_POLICY_CLASS,
                "ConstantSpeculativeExecutionPolicy")
            .withInt(DefaultDriverOption.SPECULATIVE_EXECUTION_MAX, 3)
            .withDuration(
                DefaultDriverOption.SPECULATIVE_EXECUTION_DELAY,
                Duration.ofMillis(Long.parseLong(args[2])))
            .withDuration(DefaultDriverOption.NETTY_TIMER_TICK_DURATION, Duration.ofMillis(5))
            .build();
    var builder = CqlSession.builder().withConfigLoader(config).withLocalDatacenter("datacenter1");
    try (CqlSession session = builder.withKeyspace("k").build()) {
      var input = new BufferedReader(new InputStreamReader(System.in));
      input.lines().forEach(line -> send(session, line.split("\t")));
    }
  }

  private static void send(CqlSession session, String[] fields) {
    Object[] values = Arrays.stream(fields).skip(4).map(Integer::valueOf).toArray();
    Statement<?> statement =
        values.length == 0
            ? SimpleStatement.newInstance(fields[3])
            : session.prepare(fields[3]).bind(values);
    statement = statement.setTimeout(Duration.ofMillis(Long.parseLong(fields[1])));
    session
        .executeAsync(statement.setIdempotent(Boolean.valueOf(fields[2])))
        .whenComplete(
            (result, error) -> {
              String text = error == null ? "" : error.toString().replace('\n', ' ');
              System.out.println(fields[0] + "\t" + text);
            });
  }
}
