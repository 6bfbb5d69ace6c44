package drivers;

import static org.junit.Assert.assertEquals;

import com.datastax.oss.driver.api.core.CqlSession;
import org.flywaydb.core.Flyway;
import org.junit.Test;

/** Applies the migrations in the test resources with Flyway's default settings. */
public final class FlywayTest {
  @Test
  public void appliesEachMigrationOnce() {
    var url = "jdbc:cassandra://" + Cluster.CONTACT + "/shop?localdatacenter=datacenter1";
    var flyway =
        Flyway.configure()
            .dataSource(url, null, null)
            .defaultSchema("library")
            .sqlMigrationSuffixes(".cql")
            .load();
    assertEquals(2, flyway.migrate().migrationsExecuted);
    assertEquals(0, flyway.migrate().migrationsExecuted);
    assertEquals("2", flyway.info().current().getVersion().getVersion());
    try (CqlSession session = Cluster.sessionBuilder().build()) {
      var book = session.execute("SELECT title FROM library.books WHERE author = 'Ann'").one();
      assertEquals("Tides", book.getString("title"));
    }
  }
}
