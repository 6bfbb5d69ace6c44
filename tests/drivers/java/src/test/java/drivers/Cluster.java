package drivers;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.CqlSessionBuilder;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import java.time.Duration;
import java.util.List;

/** The cluster that run.py started. */
final class Cluster {
  static final String CONTACT = System.getenv("ACCORDD_HOST") + ":" + System.getenv("ACCORDD_PORT");

  private Cluster() {}

  /** Uses the driver's defaults, except for the request timeout that the manual advises. */
  static CqlSessionBuilder sessionBuilder() {
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withStringList(DefaultDriverOption.CONTACT_POINTS, List.of(CONTACT))
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofSeconds(15))
            .build();
    return CqlSession.builder().withConfigLoader(config).withLocalDatacenter("datacenter1");
  }
}
