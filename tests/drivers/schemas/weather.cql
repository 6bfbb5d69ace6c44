/* Qualified names, a partial clustering order, table options and every supported scalar type. */
CREATE KEYSPACE IF NOT EXISTS weather WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': '2'};

CREATE TYPE IF NOT EXISTS weather."Sensor" (key text, "range" frozen<tuple<float, float>>);

CREATE TABLE IF NOT EXISTS weather.readings (
  station   blob,
  day       date,
  timestamp timeuuid,
  duration  bigint,
  sensors   list<frozen<weather."Sensor">>,
  PRIMARY KEY ((station, day), timestamp, duration)
) WITH CLUSTERING ORDER BY (timestamp DESC)
  AND compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_size': 6, 'enabled': true}
  AND default_time_to_live = 86400
  AND speculative_retry = 'NONE'
  AND gc_grace_seconds = 3600;

CREATE TABLE IF NOT EXISTS weather.stations (
  code ascii PRIMARY KEY, name varchar, staffed boolean, address inet, opens time,
  floors tinyint, altitude smallint, samples varint, budget decimal
);

CREATE TABLE IF NOT EXISTS weather.regions (name text PRIMARY KEY);
