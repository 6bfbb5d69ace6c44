package example;

import com.datastax.oss.driver.api.core.CqlSession;
import java.net.InetSocketAddress;
import java.util.List;
import org.springframework.data.annotation.Id;
import org.springframework.data.cassandra.core.CassandraAdminTemplate;
import org.springframework.data.cassandra.core.CassandraPersistentEntitySchemaCreator;
import org.springframework.data.cassandra.core.mapping.SaiIndexed;
import org.springframework.data.cassandra.core.mapping.Table;
import org.springframework.data.cassandra.core.mapping.VectorType;
import org.springframework.data.cassandra.repository.CassandraRepository;
import org.springframework.data.cassandra.repository.support.CassandraRepositoryFactory;
import org.springframework.data.domain.Limit;
import org.springframework.data.domain.ScoringFunction;
import org.springframework.data.domain.SearchResult;
import org.springframework.data.domain.SearchResults;
import org.springframework.data.domain.Vector;

/** Stores and searches vectors through a Spring Data repository. Usage: Search [HOST:PORT] */
public final class Search {
  private Search() {}

  /** Spring Data derives the table and its indexes from this. */
  @Table("spring_notes")
  public record Note(
      @Id int id,
      @SaiIndexed String topic,
      @SaiIndexed @VectorType(dimensions = 2) Vector embedding) {}

  /** Spring Data derives the queries from the names. */
  public interface Notes extends CassandraRepository<Note, Integer> {
    SearchResults<Note> searchByEmbeddingNear(Vector vector, ScoringFunction function, Limit limit);

    SearchResults<Note> searchByTopicAndEmbeddingNear(
        String topic, Vector vector, ScoringFunction function, Limit limit);
  }

  private static void show(String label, SearchResults<Note> results) {
    for (SearchResult<Note> result : results) {
      double score = result.getScore().getValue();
      System.out.printf("%s: note %d (%.2f)%n", label, result.getContent().id(), score);
    }
  }

  /** Prints the nearest note, and the nearest one of a topic. */
  public static void main(String[] args) {
    String[] contact = (args.length > 0 ? args[0] : "127.0.0.1:9042").split(":");
    InetSocketAddress address = new InetSocketAddress(contact[0], Integer.parseInt(contact[1]));
    try (CqlSession session =
        CqlSession.builder().addContactPoint(address).withLocalDatacenter("datacenter1").build()) {
      session.execute(
          "CREATE KEYSPACE IF NOT EXISTS example"
              + " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
      session.execute("USE example");
      CassandraAdminTemplate template = new CassandraAdminTemplate(session);
      var mapping = template.getConverter().getMappingContext();
      mapping.getRequiredPersistentEntity(Note.class);
      var creator = new CassandraPersistentEntitySchemaCreator(mapping, template);
      creator.createTables(true);
      creator.createIndexes(true);

      Notes notes = new CassandraRepositoryFactory(template).getRepository(Notes.class);
      notes.saveAll(
          List.of(
              new Note(1, "pets", Vector.of(1f, 0f)),
              new Note(2, "space", Vector.of(1f, 1f)),
              new Note(3, "space", Vector.of(0f, 1f))));
      Vector wanted = Vector.of(1f, 0.1f);
      show("nearest", notes.searchByEmbeddingNear(wanted, ScoringFunction.cosine(), Limit.of(1)));
      show(
          "nearest about space",
          notes.searchByTopicAndEmbeddingNear(
              "space", wanted, ScoringFunction.cosine(), Limit.of(1)));
    }
  }
}
