package drivers;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.BatchStatement;
import com.datastax.oss.driver.api.core.cql.BatchType;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.servererrors.InvalidQueryException;
import org.junit.Test;

/** Uses a hardened table through the gateway that gateway.py has started. */
public final class GatewayTest {
  @Test
  public void servesMigrationsWritesAndPages() {
    try (CqlSession session = Cluster.sessionBuilder().withKeyspace("shop").build()) {
      session.execute(
          "CREATE TABLE IF NOT EXISTS notes (owner text, id int, body text,"
              + " PRIMARY KEY (owner, id))");
      var keyspace = session.getMetadata().getKeyspace("shop").orElseThrow();
      assertTrue(keyspace.getTable("notes").isPresent());
      var insert = session.prepare("INSERT INTO notes (owner, id, body) VALUES (?, ?, ?)");
      var batch = BatchStatement.builder(BatchType.UNLOGGED);
      for (int id = 0; id < 25; id++) {
        batch.addStatement(insert.bind(id % 2 == 0 ? "ann" : "bob", id, "a"));
      }
      session.execute(batch.build());
      session.execute("UPDATE notes SET body = 'b' WHERE owner = 'ann' AND id = 0");
      session.execute("DELETE FROM notes WHERE owner = ? AND id = ?", "bob", 1);
      var row = session.execute("SELECT body FROM notes WHERE owner = 'ann' AND id = 0").one();
      assertEquals("b", row.getString("body"));
      var scan = SimpleStatement.newInstance("SELECT body FROM notes").setPageSize(5);
      assertEquals(24, session.execute(scan).all().size());
      assertThrows(
          InvalidQueryException.class, () -> session.execute("ALTER TABLE notes ADD title text"));
    }
  }
}
