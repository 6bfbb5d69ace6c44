package drivers;

import static java.util.stream.Collectors.joining;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertNull;

import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.metadata.schema.ColumnMetadata;
import com.datastax.oss.driver.api.core.metadata.schema.TableMetadata;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TestRule;

/** Loads every .cql file under ACCORDD_SCHEMAS, then writes, reads and deletes in each table. */
public final class SchemaFilesTest {
  private static final Pattern TOKEN =
      Pattern.compile("(?s)(?<comment>(--|//)[^\\r\\n]*|/\\*.*?\\*/)|'[^']*'|\"[^\"]*\"|\\S");
  private static final Pattern USE = Pattern.compile("(?i)USE\\s+(\\S+)\\s*;");

  @Rule public final TestRule noWarnings = new NoWarnings();
  private final SampleValues samples = new SampleValues();

  @Test
  public void everyTableStoresRows() throws IOException {
    try (CqlSession session = Cluster.sessionBuilder().build();
        var paths = Files.walk(Path.of(System.getenv("ACCORDD_SCHEMAS")))) {
      final var existing = session.getMetadata().getKeyspaces().keySet();
      // The driver would otherwise wait a second for a metadata refresh after each statement.
      session.setSchemaMetadataEnabled(false);
      var files = paths.filter(path -> path.toString().endsWith(".cql")).sorted().toList();
      long created = 0;
      for (Path file : files) {
        created += load(session, file, "file_" + files.indexOf(file));
      }
      session.setSchemaMetadataEnabled(true);
      var tables =
          session.refreshSchema().getKeyspaces().values().stream()
              .filter(keyspace -> !existing.contains(keyspace.getName()))
              .flatMap(keyspace -> keyspace.getTables().values().stream())
              .toList();
      assertNotEquals("the folder defines no tables", 0, created);
      assertEquals("tables in the driver's metadata", created, tables.size());
      tables.forEach(table -> writeReadAndDelete(session, table));
      System.out.printf("wrote and read %d tables%n", tables.size());
    }
  }

  /** Runs a file, with a new keyspace for its unqualified names. Returns the tables created. */
  private static long load(CqlSession session, Path file, String keyspace) throws IOException {
    String replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}";
    session.execute("CREATE KEYSPACE " + keyspace + " WITH replication = " + replication);
    List<String> statements = split(Files.readString(file));
    System.out.printf("%s: %d statements%n", file, statements.size());
    for (String statement : statements) {
      var use = USE.matcher(statement);
      if (use.matches()) {
        // The driver warns about USE on an open session, so each request names its keyspace.
        keyspace = use.group(1);
      } else {
        session.execute(SimpleStatement.newInstance(statement).setKeyspace(keyspace));
      }
    }
    return statements.stream().filter(text -> text.matches("(?is)CREATE\\s+TABLE.*")).count();
  }

  /** Splits a script at the semicolons outside comments and quotes. */
  private static List<String> split(String script) {
    var statements = new ArrayList<String>();
    String text = script + "\n;";
    var token = TOKEN.matcher(text);
    int start = -1;
    while (token.find()) {
      boolean isEnd = token.group().equals(";");
      if (isEnd && start >= 0) {
        statements.add(text.substring(start, token.end()));
        start = -1;
      } else if (!isEnd && start < 0 && token.group("comment") == null) {
        start = token.start();
      }
    }
    return statements;
  }

  private void writeReadAndDelete(CqlSession session, TableMetadata table) {
    var values = new LinkedHashMap<ColumnMetadata, Object>();
    table.getColumns().values().forEach(c -> values.put(c, samples.next(c.getType())));
    String name = table.getKeyspace().asCql(false) + "." + table.getName().asCql(false);
    String columns = values.keySet().stream().map(SchemaFilesTest::quoted).collect(joining(", "));
    String markers = "?" + ", ?".repeat(values.size() - 1);
    String insert = "INSERT INTO %s (%s) VALUES (%s)".formatted(name, columns, markers);
    session.execute(session.prepare(insert).bind(values.values().toArray()));

    var conditions = table.getPrimaryKey().stream().map(column -> quoted(column) + " = ?");
    String from = " FROM " + name + " WHERE " + conditions.collect(joining(" AND "));
    Object[] key = table.getPrimaryKey().stream().map(values::get).toArray();
    var select = session.prepare("SELECT *" + from).bind(key);
    var rows = session.execute(select).all();
    assertEquals(name, 1, rows.size());
    values.forEach(
        (column, value) ->
            assertEquals(name + quoted(column), value, rows.get(0).getObject(column.getName())));

    session.execute(session.prepare("DELETE" + from).bind(key));
    assertNull(name, session.execute(select).one());
  }

  private static String quoted(ColumnMetadata column) {
    return column.getName().asCql(false);
  }
}
