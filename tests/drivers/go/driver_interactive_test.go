//go:build !v2

// The name of this file puts its tests before the one that kills a node.

package drivers

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gocql/gocql"

	"accordd/interactive"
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
		check(t, txn.Exec("-- commit\n/* a */ SELECT key AS /* b */ commit FROM system.local"))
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

func TestReadOnlyKeepsItsSnapshotOnEveryPage(t *testing.T) {
	s := connect(t, false)
	check(t, s.Query(setUnits, 1, 20).Exec())
	check(t, s.Query(setUnits, 2, 21).Exec())
	var ended *interactive.Txn
	check(t, interactive.ReadOnly(context.Background(), s, func(txn *interactive.Txn) error {
		ended = txn
		check(t, s.Query(setUnits, 3, 21).Exec())
		rows, err := txn.Query("SELECT units FROM stock WHERE id IN (20, 21)")
		equal(t, rows, []map[string]any{{"units": 1}, {"units": 2}})
		return err
	}, func(query *gocql.Query) { query.PageSize(1) }))
	equal(t, interactive.IsSnapshotLost(ended.Exec(getUnits, 20)), true)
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
	for _, wrong := range []string{"SELEC", "ROLLBACK", " commit;", "/* a\n**/COMMIT", "-- a\r// b\n commit work"} {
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

func TestInteractiveReturnsAppliedAndNull(t *testing.T) {
	type row = map[string]any
	s := connect(t, false)
	check(t, s.Query(`CREATE TABLE shapes (id int PRIMARY KEY, n varint, pair tuple<int, text>,
		pairs map<text, frozen<tuple<int, int>>>, homes list<frozen<address>>)`).Exec())
	check(t, s.Query(`INSERT INTO shapes (id, pair, pairs, homes)
		VALUES (1, (null, ''), {'a': (0, null)}, [{street: 'Elm'}])`).Exec())
	check(t, interactive.Run(context.Background(), s, func(txn *interactive.Txn) error {
		for _, step := range []struct {
			statement string
			want      row
		}{
			{"INSERT INTO stock (id) VALUES (12) IF NOT EXISTS", row{"[applied]": true}},
			{"INSERT INTO stock (id) VALUES (12) IF NOT EXISTS", row{"[applied]": false, "id": 12, "units": nil}},
			{"UPDATE stock SET units = 0 WHERE id = 12 IF units = null", row{"[applied]": true}},
			{"BEGIN BATCH DELETE FROM stock WHERE id = 12 IF units = 1 APPLY BATCH",
				row{"[applied]": false, "id": 12, "units": 0}},
			{"SELECT n, pair, pairs, homes FROM shapes WHERE id = 1", row{
				"n": nil, "pair[0]": nil, "pair[1]": "", "pairs": map[string][]any{"a": {0, nil}},
				"homes": []row{{"street": "Elm", "number": nil}},
			}},
		} {
			rows, err := txn.Query(step.statement)
			if err != nil {
				return err
			}
			equal(t, rows, []row{step.want})
		}
		return nil
	}))
}

// readCounter counts the executions of getUnits that were answered, or cancelled because another was faster.
type readCounter struct{ atomic.Int64 }

func (c *readCounter) ObserveQuery(_ context.Context, query gocql.ObservedQuery) {
	if query.Statement == getUnits && (query.Err == nil || errors.Is(query.Err, context.Canceled)) {
		c.Add(1)
	}
}

func TestInteractiveLosesNoUpdateWithSpeculationAndRetries(t *testing.T) {
	const clients, rounds = 8, 10
	s := connect(t, false)
	check(t, s.Query(setUnits, 0, 13).Exec())
	var reads atomic.Int64
	var executions readCounter
	eager := func(query *gocql.Query) {
		query.Idempotent(true).Observer(&executions).RetryPolicy(&gocql.SimpleRetryPolicy{NumRetries: 3})
		query.SetSpeculativeExecutionPolicy(&gocql.SimpleSpeculativeExecution{NumAttempts: 2, TimeoutDelay: time.Microsecond})
	}
	increment := func(txn *interactive.Txn) error {
		reads.Add(1)
		rows, err := txn.Query(getUnits, 13)
		if err != nil {
			return err
		}
		return txn.Exec(setUnits, rows[0]["units"].(int)+1, 13)
	}
	outcomes := make(chan error, clients*rounds)
	for range clients {
		go func() {
			for range rounds {
				outcomes <- interactive.Run(context.Background(), s, increment, eager)
			}
		}()
	}
	commits := 0
	for range clients * rounds {
		if err := <-outcomes; !interactive.IsConflict(err) {
			check(t, err)
			commits++
		}
	}
	equal(t, units(t, s, 13), []int{commits})
	t.Logf("%d commits, %d reads, %d executions", commits, reads.Load(), executions.Load())
	if commits == 0 || reads.Load() <= int64(commits) || executions.Load() <= reads.Load() {
		t.Fatal("the run lacks commits, conflicts or speculation")
	}
}
