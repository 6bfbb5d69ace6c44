package drivers

// logins.py starts these tests, and run.py skips them.

import (
	"errors"
	"os"
	"strings"
	"testing"
)

const unauthorized = 0x2100

func logIn(t *testing.T, password string) (*session, error) {
	return newAppSession(os.Getenv("ACCORDD_HOST"), envInt(t, "ACCORDD_PORT"), password, os.Getenv("APP_CA"))
}

func TestLoginGivesThePermissionsOfTheRole(t *testing.T) {
	s, err := logIn(t, os.Getenv("APP_PASSWORD"))
	check(t, err)
	defer s.Close()
	awaitAllNodes(t, s)
	var refusal interface{ Code() int }
	equal(t, errors.As(s.Query("DELETE FROM stock WHERE id = ?", 1).Exec(), &refusal), true)
	equal(t, refusal.Code(), unauthorized)
	equal(t, units(t, s, 1), []int{1000})
}

func TestLoginWithAWrongPasswordIsRefused(t *testing.T) {
	if _, err := logIn(t, "wrong"); err == nil || !strings.Contains(err.Error(), "password") {
		t.Fatalf("got %v, want an error about the password", err)
	}
}
