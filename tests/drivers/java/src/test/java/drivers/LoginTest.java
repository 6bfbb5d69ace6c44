package drivers;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import com.datastax.oss.driver.api.core.AllNodesFailedException;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.auth.AuthenticationException;
import com.datastax.oss.driver.api.core.servererrors.UnauthorizedException;
import com.datastax.oss.driver.api.core.ssl.ProgrammaticSslEngineFactory;
import java.io.FileInputStream;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.junit.Test;

/** Logs in to the cluster that logins.py started. */
public class LoginTest {
  private static SSLContext trusting(String caFile) throws IOException, GeneralSecurityException {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    try (var pem = new FileInputStream(caFile)) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(pem);
      store.setCertificateEntry("accordd", certificate);
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    return context;
  }

  private static CqlSession connect(String password) throws IOException, GeneralSecurityException {
    var builder = Cluster.sessionBuilder().withAuthCredentials("app", password);
    var caFile = System.getenv("APP_CA");
    if (caFile != null) {
      var verifyHostName = true;
      builder.withSslEngineFactory(
          new ProgrammaticSslEngineFactory(trusting(caFile), null, verifyHostName));
    }
    return builder.build();
  }

  @Test
  public void everyNodeAppliesThePermissionsOfTheRole() throws Exception {
    try (var session = connect(System.getenv("APP_PASSWORD"))) {
      var read = session.prepare("SELECT units FROM shop.stock WHERE id = ?").bind(1);
      var write = session.prepare("DELETE FROM shop.stock WHERE id = ?").bind(1);
      var nodes = session.getMetadata().getNodes().values();
      assertEquals(3, nodes.size());
      for (var node : nodes) {
        assertThrows(UnauthorizedException.class, () -> session.execute(write.setNode(node)));
        assertEquals(1000, session.execute(read.setNode(node)).one().getInt(0));
      }
    }
  }

  @Test
  public void wrongPasswordIsRefused() {
    var failure = assertThrows(AllNodesFailedException.class, () -> connect("wrong"));
    var cause = failure.getAllErrors().values().iterator().next().get(0);
    assertEquals(AuthenticationException.class, cause.getClass());
  }
}
