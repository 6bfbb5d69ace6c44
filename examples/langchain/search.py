"""Stores and searches texts with LangChain's Cassandra vector store. Usage: search.py [HOST:PORT]"""

import sys
import zlib

from cassandra.cluster import Cluster
from langchain_community.vectorstores import Cassandra

DIMENSIONS = 64
NOTES = {
    "1": ("cats sleep in the sun", "pets"),
    "2": ("dogs run in the park", "pets"),
    "3": ("the sun is a star", "space"),
    "4": ("replicas agree on an order", "databases"),
}


class WordCounts:
    """An embedding that needs no model: each word adds 1 to the dimension that its checksum selects."""

    def embed_query(self, text: str) -> list[float]:
        vector = [0.0] * DIMENSIONS
        for word in text.split():
            vector[zlib.crc32(word.encode()) % DIMENSIONS] += 1
        return vector

    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        return [self.embed_query(text) for text in texts]


def main(contact: str = "127.0.0.1:9042") -> None:
    host, port = contact.rsplit(":", 1)
    with Cluster([host], port=int(port)) as cluster:
        session = cluster.connect()
        session.execute(
            "CREATE KEYSPACE IF NOT EXISTS example"
            " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
        )
        store = Cassandra(WordCounts(), session=session, keyspace="example", table_name="langchain_notes")
        store.clear()
        topics = [{"topic": topic} for _, topic in NOTES.values()]
        store.add_texts([text for text, _ in NOTES.values()], metadatas=topics, ids=list(NOTES))

        def show(label: str, topic: str = "") -> None:
            [(note, score)] = store.similarity_search_with_score(
                "cats in the sun", k=1, filter={"topic": topic} if topic else None
            )
            print(f"{label}: {note.page_content} ({score:.2f})")

        show("nearest")
        show("nearest about space", "space")
        store.delete(["1"])
        show("nearest after a deletion")


if __name__ == "__main__":
    main(*sys.argv[1:])
