//go:build !v2

// The name of this file puts its tests before the one that kills a node.

package drivers

import (
	"context"
	"errors"
	"testing"

	"transfer/interactive"
)

// gocql prepares both.
const (
	getUnits = "SELECT units FROM stock WHERE id = ?"
	setUnits = "UPDATE stock SET units = ? WHERE id = ?"
)

func unitsIn(t *testing.T, txn *interactive.Txn, item int) int {
	rows, err := txn.Query(getUnits, item)
	check(t, err)
	return rows[0]["units"].(int)
}

func TestInteractiveReadsItsWritesAndRetriesConflict(t *testing.T) {
	s := connect(t, false)
	check(t, s.Query(setUnits, 1, 10).Exec())
	var seen []int
	check(t, interactive.Run(context.Background(), s, func(txn *interactive.Txn) error {
		before := unitsIn(t, txn, 10)
		check(t, txn.Exec(setUnits, before+1, 10))
		check(t, txn.Exec("SELECT key FROM system.local"))
		seen = append(seen, unitsIn(t, txn, 10))
		equal(t, units(t, s, 10), []int{before})
		if len(seen) == 1 {
			return s.Query(setUnits, 50, 10).Exec()
		}
		return nil
	}))
	equal(t, seen, []int{2, 51})
	equal(t, units(t, s, 10), []int{51})
}

func TestInteractiveRollsBackWithAnErrorFromValidReads(t *testing.T) {
	s := connect(t, false)
	check(t, s.Query(setUnits, 1, 11).Exec())
	refusal := errors.New("refused")
	equal(t, interactive.Run(context.Background(), s, func(txn *interactive.Txn) error {
		first := unitsIn(t, txn, 11)
		check(t, s.Query(setUnits, 2, 11).Exec())
		if unitsIn(t, txn, 11) != first {
			return errors.New("the reads differ")
		}
		check(t, txn.Exec(setUnits, 3, 11))
		return refusal
	}), refusal)
	for _, wrong := range []string{"SELEC", "ROLLBACK", " commit;"} {
		var ignored error
		err := interactive.Run(context.Background(), s, func(txn *interactive.Txn) error {
			check(t, txn.Exec(setUnits, 4, 11))
			ignored = txn.Exec(wrong)
			return nil
		})
		equal(t, err, ignored)
	}
	equal(t, units(t, s, 11), []int{2})
}
