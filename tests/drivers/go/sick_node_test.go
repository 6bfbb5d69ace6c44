package drivers

import (
	"errors"
	"os"
	"testing"
)

const isBootstrapping = 0x1002

// The driver uses the three nodes in turn, so two of six statements go to the sick one first.
func TestSickNodeIsPassedOnlyWithRetryPolicy(t *testing.T) {
	const write = "UPDATE stock SET units = 1 WHERE id = 100"
	s := connect(t, false)
	refused := 0
	for range 6 {
		rows := s.Query(write).Idempotent(true).Iter()
		if err := rows.Close(); err != nil {
			var refusal requestError
			if !errors.As(err, &refusal) || refusal.Code() != isBootstrapping {
				t.Fatal(err)
			}
			equal(t, rows.Host().ConnectAddress().String(), os.Getenv("ACCORDD_SICK_HOST"))
			refused++
		}
	}
	equal(t, refused, 2)
	for range 6 {
		check(t, s.Query(write).Idempotent(true).RetryPolicy(&simpleRetryPolicy{NumRetries: 1}).Exec())
	}
}
