package drivers;

import static org.junit.Assert.assertEquals;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.StreamHandler;
import org.junit.rules.ExternalResource;

/** Fails if the driver logs a warning, which is how it reports metadata that it cannot parse. */
final class NoWarnings extends ExternalResource {
  private final List<String> warnings = new CopyOnWriteArrayList<>();
  private final StreamHandler handler =
      new StreamHandler() {
        @Override
        public void publish(LogRecord entry) {
          if (entry.getLevel().intValue() >= Level.WARNING.intValue()) {
            warnings.add(entry.getMessage());
          }
        }
      };

  @Override
  protected void before() {
    Logger.getLogger("").addHandler(handler);
  }

  @Override
  protected void after() {
    Logger.getLogger("").removeHandler(handler);
    assertEquals("driver warnings", List.of(), warnings);
  }
}
