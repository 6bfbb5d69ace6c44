-- Nested user types, trailing commas and wide keys. The file names no keyspace; the loader supplies one.
CREATE TYPE position (
  latitude  double,
  longitude double, -- degrees; negative is west
);

CREATE TYPE stop (
  place   frozen<position>,
  arrived timestamp,
  seals   set<text>,
  papers  map<text, blob>,
);

CREATE TABLE shipments (
  depot    int,
  type     int,
  carrier  uuid,
  due      timestamp,
  serial   bigint,
  lease    bigint STATIC,
  origin   frozen<stop>,
  route    list<frozen<stop>>,
  detours  map<bigint, frozen<stop>>,
  handlers set<uuid>,
  loads    map<text, frozen<list<int>>>,
  PRIMARY KEY (depot, type, carrier, due, serial),
) WITH COMPACTION = {'class': 'org.apache.cassandra.db.compaction.LeveledCompactionStrategy'};

INSERT INTO shipments (depot, type, carrier, due, serial, origin)
VALUES (0, 0, 00000000-0000-4000-8000-000000000000, 0, 0, {seals: {'a;b'}}) IF NOT EXISTS;
