-- run.py loads this schema before a driver connects. Each scenario uses its own rows.
CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3};
CREATE TYPE shop.address (street text, number int);
CREATE TABLE shop.customers (id int PRIMARY KEY, home frozen<address>, previous list<frozen<address>>);
CREATE TABLE shop.accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind));

CREATE TABLE shop.notes (id int PRIMARY KEY, note text);
INSERT INTO shop.notes (id, note) VALUES (1, 'old column');

CREATE TABLE shop.stock (id int PRIMARY KEY, units int);
INSERT INTO shop.stock (id, units) VALUES (1, 1000);
INSERT INTO shop.stock (id, units) VALUES (2, 1000);
INSERT INTO shop.stock (id, units) VALUES (3, 1000);
INSERT INTO shop.stock (id, units) VALUES (4, 1000);
