package drivers

import (
	"os"
	"testing"
)

// gateway.py runs this test.
func TestGatewayServesMigrationsWritesAndPages(t *testing.T) {
	s, err := newSession(os.Getenv("ACCORDD_HOST"), envInt(t, "ACCORDD_PORT"), true)
	check(t, err)
	defer s.Close()
	check(t, s.Query("CREATE TABLE IF NOT EXISTS notes (owner text, id int, body text, PRIMARY KEY (owner, id))").Exec())
	for id := range 25 {
		check(t, s.Query("INSERT INTO notes (owner, id, body) VALUES (?, ?, ?)", []string{"ann", "bob"}[id%2], id, "a").Exec())
	}
	check(t, s.Query("UPDATE notes SET body = ? WHERE owner = ? AND id = ?", "b", "ann", 0).Exec())
	check(t, s.Query("DELETE FROM notes WHERE owner = ? AND id = ?", "bob", 1).Exec())
	var body string
	check(t, s.Query("SELECT body FROM notes WHERE owner = ? AND id = ?", "ann", 0).Scan(&body))
	equal(t, body, "b")
	rows := s.Query("SELECT body FROM notes").PageSize(5).Iter()
	count := 0
	for rows.Scan(&body) {
		count++
	}
	check(t, rows.Close())
	equal(t, count, 24)
	if s.Query("ALTER TABLE notes ADD title text").Exec() == nil {
		t.Fatal("a driver has changed the policy")
	}
}
