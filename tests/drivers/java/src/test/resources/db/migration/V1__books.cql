CREATE TABLE library.books (id int PRIMARY KEY, title text);
INSERT INTO library.books (id, title) VALUES (1, 'Tides');
