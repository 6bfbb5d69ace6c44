package drivers;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import accordd.Transaction;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.Row;
import com.datastax.oss.driver.api.core.data.UdtValue;
import com.datastax.oss.driver.api.core.metadata.Node;
import com.datastax.oss.driver.api.core.metadata.NodeState;
import com.datastax.oss.driver.api.core.metadata.schema.KeyspaceMetadata;
import com.datastax.oss.driver.api.core.type.DataTypes;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import org.junit.AfterClass;
import org.junit.BeforeClass;
import org.junit.ClassRule;
import org.junit.Test;
import org.junit.rules.TestRule;

/** Tests the Java driver against a healthy cluster. */
public final class DriverTest {
  @ClassRule public static final TestRule NO_WARNINGS = new NoWarnings();
  private static final String GET_UNITS = "SELECT units FROM stock WHERE id = ?";
  private static final String SET_UNITS = "UPDATE stock SET units = ? WHERE id = ?";
  private static CqlSession session;

  /** Opens the session that all tests share. */
  @BeforeClass
  public static void connect() {
    session = Cluster.sessionBuilder().withKeyspace("shop").build();
  }

  /** Closes the shared session. */
  @AfterClass
  public static void disconnect() {
    session.close();
  }

  @Test
  public void connectsToEveryNode() {
    assertEquals(3, nodes().size());
    var healthCheck = session.prepare("SELECT now() FROM system.local").bind();
    for (Node node : nodes()) {
      assertEquals(1, session.execute(healthCheck.setNode(node)).one().getUuid(0).version());
      assertEquals(NodeState.UP, node.getState());
    }
  }

  @Test
  public void schemaMetadata() {
    var key = shop().getTable("accounts").orElseThrow().getPrimaryKey();
    var names = key.stream().map(column -> column.getName().asInternal()).toList();
    assertEquals(List.of("id", "kind"), names);
    session.execute("CREATE TYPE phone (digits text)");
    var phone = shop().getUserDefinedType("phone").orElseThrow();
    assertEquals(List.of(DataTypes.TEXT), phone.getFieldTypes());
  }

  @Test
  public void tokenMetadata() {
    var ring = session.getMetadata().getTokenMap().orElseThrow();
    assertEquals(3, ring.getTokenRanges().size());
    for (int key = 0; key < 30; key++) {
      assertEquals(nodes(), ring.getReplicas("shop", ByteBuffer.allocate(4).putInt(0, key)));
    }
  }

  @Test
  public void interactiveTransactionReadsItsWritesAndRetriesConflict() {
    var get = session.prepare(GET_UNITS).bind(10);
    var set = session.prepare(SET_UNITS);
    session.execute(set.bind(1, 10));
    var seen = new ArrayList<Integer>();
    Function<Transaction, Integer> increment =
        txn -> {
          int before = txn.execute(get).one().getInt(0);
          txn.execute(set.bind(before + 1, 10));
          txn.execute("SELECT key FROM system.local");
          seen.add(txn.execute(GET_UNITS, 10).one().getInt(0));
          assertEquals(before, session.execute(get).one().getInt(0));
          if (seen.size() == 1) {
            session.execute(set.bind(50, 10));
          }
          return before;
        };
    assertEquals(50, Transaction.run(session, increment).intValue());
    assertEquals(List.of(2, 51), seen);
    assertEquals(51, session.execute(get).one().getInt(0));
  }

  @Test
  public void interactiveTransactionRollsBackWithErrorFromValidReads() {
    session.execute(SET_UNITS, 1, 11);
    Function<Transaction, Void> refusing =
        txn -> {
          int first = txn.execute(GET_UNITS, 11).one().getInt(0);
          session.execute(SET_UNITS, 2, 11);
          assertEquals(first, txn.execute(GET_UNITS, 11).one().getInt(0));
          txn.execute(SET_UNITS, 3, 11);
          throw new ArithmeticException();
        };
    assertThrows(ArithmeticException.class, () -> Transaction.run(session, refusing));
    for (String wrong : List.of("SELEC", "ROLLBACK", " commit;")) {
      Function<Transaction, Exception> ignoring =
          txn -> {
            txn.execute(SET_UNITS, 4, 11);
            return assertThrows(RuntimeException.class, () -> txn.execute(wrong));
          };
      assertThrows(RuntimeException.class, () -> Transaction.run(session, ignoring));
    }
    Function<Transaction, Object> committing =
        txn -> {
          txn.execute(SET_UNITS, 5, 11);
          return txn.execute(session.prepare("COMMIT").bind());
        };
    assertThrows(IllegalArgumentException.class, () -> Transaction.run(session, committing));
    assertEquals(2, session.execute(GET_UNITS, 11).one().getInt(0));
  }

  @Test
  public void readOnlyTransactionKeepsItsSnapshotOnEveryPage() {
    session.execute(SET_UNITS, 1, 20);
    session.execute(SET_UNITS, 2, 21);
    var both = session.prepare("SELECT units FROM stock WHERE id IN (20, 21)").bind();
    Function<Transaction, Transaction> audit =
        txn -> {
          session.execute(SET_UNITS, 3, 21);
          var units = txn.execute(both.setPageSize(1)).map(row -> row.getInt(0));
          assertEquals(List.of(1, 2), units.all());
          return txn;
        };
    Transaction ended = Transaction.readOnly(session, audit);
    var error = assertThrows(RuntimeException.class, () -> ended.execute(both));
    assertEquals(true, Transaction.isSnapshotLost(error));
  }

  @Test
  public void userTypes() {
    var address = shop().getUserDefinedType("address").orElseThrow();
    UdtValue home = address.newValue("Elm", 5);
    List<UdtValue> previous = List.of(address.newValue("Oak", null));
    var insert = session.prepare("INSERT INTO customers (id, home, previous) VALUES (1, ?, ?)");
    session.execute(insert.bind(home, previous));
    Row row = session.execute("SELECT * FROM customers WHERE id = 1").one();
    assertEquals(home, row.getUdtValue("home"));
    assertEquals(previous, row.getList("previous", UdtValue.class));
  }

  @Test
  public void schemaChangeUnderPreparedStatement() {
    var select = session.prepare("SELECT * FROM notes WHERE id = ?").bind(1);
    for (Node node : nodes()) {
      assertEquals("old column", session.execute(select.setNode(node)).one().getString("note"));
    }
    session.execute("ALTER TABLE notes ADD added text");
    session.execute("UPDATE notes SET added = 'new column' WHERE id = 1");
    for (Node node : nodes()) {
      Row row = session.execute(select.setNode(node)).one();
      assertEquals("new column", row.getString("added"));
      assertEquals("old column", row.getString("note"));
    }
  }

  @Test
  public void simpleBankTransactions() {
    var insert = session.prepare("INSERT INTO accounts (id, kind, balance) VALUES (?, ?, 1000)");
    for (long id = 1; id <= 4; id++) {
      session.execute(insert.bind(id, "CHECKING"));
      session.execute(insert.bind(id, "SAVINGS"));
    }
    String transfer = update("-= 1", "CHECKING") + update("+= 1", "SAVINGS");
    transaction(transfer, 1L, 1L);
    String payment = update("-= 1", "CHECKING") + update("+= 1", "CHECKING");
    transaction(payment, 1L, 2L);
    String payroll = update("-= 3", "CHECKING") + update("+= 1", "CHECKING").repeat(3);
    transaction(payroll, 1L, 2L, 3L, 4L);
    String balance = let("c", "CHECKING") + let("s", "SAVINGS") + "SELECT c.balance, s.balance;";
    assertEquals(List.of(995L, 1001L), transaction(balance, 1L, 1L));
    assertEquals(List.of(1001L, 1000L), transaction(balance, 4L, 4L));
    String audit = let("a", "CHECKING") + let("b", "CHECKING") + "SELECT a.balance, b.balance;";
    assertEquals(List.of(1002L, 1001L), transaction(audit, 2L, 3L));
  }

  private static List<Long> transaction(String body, Object... customers) {
    var prepared = session.prepare("BEGIN TRANSACTION " + body + " COMMIT TRANSACTION");
    Row row = session.execute(prepared.bind(customers)).one();
    return row == null ? List.of() : List.of(row.getLong(0), row.getLong(1));
  }

  private static String update(String change, String kind) {
    return "UPDATE accounts SET balance %s WHERE id = ? AND kind = '%s';".formatted(change, kind);
  }

  private static String let(String name, String kind) {
    return "LET %s = (SELECT balance FROM accounts WHERE id = ? AND kind = '%s');"
        .formatted(name, kind);
  }

  private static Set<Node> nodes() {
    return Set.copyOf(session.getMetadata().getNodes().values());
  }

  private static KeyspaceMetadata shop() {
    return session.getMetadata().getKeyspace("shop").orElseThrow();
  }
}
