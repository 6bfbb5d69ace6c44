package drivers;

import static org.junit.Assert.assertEquals;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.servererrors.BootstrappingException;
import java.util.HashSet;
import java.util.Set;
import org.junit.Test;

/** Runs while the disk of one node hangs. */
public final class SickNodeTest {
  private static final String INCREMENT =
      "BEGIN TRANSACTION UPDATE stock SET units += 1 WHERE id = 100; COMMIT TRANSACTION";

  @Test
  public void writeThatIsNotIdempotentGoesToTheNextNode() {
    try (CqlSession session = Cluster.sessionBuilder().withKeyspace("shop").build()) {
      session.execute("INSERT INTO stock (id, units) VALUES (100, 0)");
      var errors = new HashSet<Class<?>>();
      for (int count = 0; count < 6; count++) {
        for (var error : session.execute(INCREMENT).getExecutionInfo().getErrors()) {
          errors.add(error.getValue().getClass());
        }
      }
      assertEquals(Set.of(BootstrappingException.class), errors);
      assertEquals(6, session.execute("SELECT units FROM stock WHERE id = 100").one().getInt(0));
    }
  }
}
