package drivers;

import com.typesafe.config.Config;
import com.typesafe.config.ConfigFactory;
import org.apache.pekko.persistence.CapabilityFlag;
import org.apache.pekko.persistence.japi.journal.JavaJournalSpec;
import org.apache.pekko.persistence.japi.snapshot.JavaSnapshotStoreSpec;

/** Runs Pekko Persistence's compatibility kit (TCK) on tables that its Cassandra plugin creates. */
@SuppressWarnings({"serial", "unchecked"}) // Both warnings come from the Scala base classes.
public final class Pekko {
  private static final Config CONFIG =
      ConfigFactory.parseString(
          """
          pekko.persistence {
            journal.plugin = pekko.persistence.cassandra.journal
            snapshot-store.plugin = pekko.persistence.cassandra.snapshot
            cassandra.journal { keyspace-autocreate = on, tables-autocreate = on }
            cassandra.snapshot { keyspace-autocreate = on, tables-autocreate = on }
            # The first write waits for the plugin to connect and create its tables.
            cassandra.journal.circuit-breaker.call-timeout = 60s
            cassandra.snapshot.circuit-breaker.call-timeout = 60s
          }
          pekko.test.single-expect-default = 60s
          datastax-java-driver.basic {
            contact-points = ["%s"]
            load-balancing-policy.local-datacenter = datacenter1
            request.timeout = 15s
          }
          """
              .formatted(Cluster.CONTACT));

  private Pekko() {}

  /** The event journal suite. */
  public static final class Journal extends JavaJournalSpec {
    /** Called by the ScalaTest runner. */
    public Journal() {
      super(CONFIG);
    }

    @Override
    public CapabilityFlag supportsMetadata() {
      return CapabilityFlag.on();
    }

    /** The plugin fails such a write before it reaches the database, instead of rejecting it. */
    @Override
    public CapabilityFlag supportsRejectingNonSerializableObjects() {
      return CapabilityFlag.off();
    }
  }

  /** The snapshot store suite. */
  public static final class Snapshots extends JavaSnapshotStoreSpec {
    /** Called by the ScalaTest runner. */
    public Snapshots() {
      super(CONFIG);
    }

    @Override
    public CapabilityFlag supportsMetadata() {
      return CapabilityFlag.on();
    }
  }
}
