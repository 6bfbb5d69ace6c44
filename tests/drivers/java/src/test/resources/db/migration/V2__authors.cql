ALTER TABLE library.books ADD author text;
UPDATE library.books SET author = 'Ann' WHERE id = 1;
CREATE INDEX ON library.books (author);
