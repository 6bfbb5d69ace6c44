// Package drivers tests gocql with its default settings; the build tag v2 selects version 2.
// The tests are started by run.py and run in file order.
package drivers

import (
	"bytes"
	"log"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const move = `BEGIN TRANSACTION
  LET source = (SELECT units FROM stock WHERE id = ?);
  SELECT source.units;
  UPDATE stock SET units -= ? WHERE id = ?;
  UPDATE stock SET units += ? WHERE id = ?;
COMMIT TRANSACTION`

// gocql prepares a statement that starts with BEGIN only if its last word is "batch".
const preparedMove = move + " -- batch\n"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func envInt(t *testing.T, name string) int {
	value, err := strconv.Atoi(os.Getenv(name))
	check(t, err)
	return value
}

func connect(t *testing.T, tokenAware bool) *session {
	s, err := newSession(os.Getenv("ACCORDD_HOST"), envInt(t, "ACCORDD_PORT"), tokenAware)
	check(t, err)
	t.Cleanup(s.Close)
	awaitAllNodes(t, s)
	return s
}

// awaitAllNodes returns once the driver, which connects in the background, has used all three nodes.
func awaitAllNodes(t *testing.T, s *session) {
	used := map[string]bool{}
	for deadline := time.Now().Add(time.Minute); len(used) < 3 && time.Now().Before(deadline); {
		used[coordinator(t, s, "SELECT now() FROM system.local")] = true
	}
	equal(t, len(used), 3)
}

// coordinator executes a statement and returns the id of the node that served it.
func coordinator(t *testing.T, s *session, statement string, values ...any) string {
	rows := s.Query(statement, values...).Iter()
	check(t, rows.Close())
	return rows.Host().HostID()
}

func units(t *testing.T, s *session, items ...int) []int {
	result := make([]int, len(items))
	for i, item := range items {
		check(t, s.Query("SELECT units FROM stock WHERE id = ?", item).Scan(&result[i]))
	}
	return result
}

func TestConnectsWithoutWarnings(t *testing.T) {
	var warnings strings.Builder
	log.SetOutput(&warnings)
	connect(t, false)
	connect(t, true)
	log.SetOutput(os.Stderr)
	equal(t, warnings.String(), "")
}

func TestSchemaMetadata(t *testing.T) {
	shop, err := connect(t, false).KeyspaceMetadata("shop")
	check(t, err)
	equal(t, shop.StrategyOptions, map[string]any{"datacenter1": "3"})
	equal(t, shop.Tables["accounts"].PartitionKey[0].Name, "id")
	equal(t, shop.Tables["accounts"].ClusteringColumns[0].Name, "kind")
	equal(t, shop.UserTypes["address"].FieldNames, []string{"street", "number"})
}

// gocql exposes its token ring only through the token-aware policy.
func TestTokenMetadata(t *testing.T) {
	const read = "SELECT units FROM stock WHERE id = ?"
	s := connect(t, true)
	owners := map[string]bool{}
	for key := range 30 {
		owner := coordinator(t, s, read, key)
		equal(t, coordinator(t, s, read, key), owner)
		owners[owner] = true
	}
	equal(t, len(owners), 3)
}

func TestPreparedTransactionNeedsBatchComment(t *testing.T) {
	s := connect(t, false)
	if s.Query(move, 1, 7, 1, 7, 2).Exec() == nil {
		t.Fatal("the transaction succeeded without the comment; update docs/reference/drivers.md")
	}
	var before int
	check(t, s.Query(preparedMove, 1, 7, 1, 7, 2).Scan(&before))
	equal(t, before, 1000)
	equal(t, units(t, s, 1, 2), []int{993, 1007})
}

func TestUserTypes(t *testing.T) {
	type address struct {
		Street string `cql:"street"`
		Number int    `cql:"number"`
	}
	s := connect(t, false)
	elm, oak := address{"Elm", 5}, address{"Oak", 6}
	check(t, s.Query("INSERT INTO customers (id, home, previous) VALUES (1, ?, ?)", elm, []address{oak}).Exec())
	var home address
	var previous []address
	check(t, s.Query("SELECT home, previous FROM customers WHERE id = 1").Scan(&home, &previous))
	equal(t, home, elm)
	equal(t, previous, []address{oak})
}

// The second session must not decode rows with stale metadata after the first has prepared again.
func TestSchemaChangeUnderPreparedStatement(t *testing.T) {
	sessions := []*session{connect(t, false), connect(t, false)}
	expect := func(want map[string]any) {
		for _, s := range sessions {
			for range 6 {
				row := map[string]any{}
				check(t, s.Query("SELECT * FROM notes WHERE id = ?", 1).MapScan(row))
				equal(t, row, want)
			}
		}
	}
	expect(map[string]any{"id": 1, "note": "old column"})
	check(t, sessions[0].Query("ALTER TABLE notes ADD added text").Exec())
	check(t, sessions[0].Query("UPDATE notes SET added = 'new column' WHERE id = 1").Exec())
	expect(map[string]any{"id": 1, "added": "new column", "note": "old column"})
}

// moveOnce moves one unit, retrying under one request id, and returns the units that it read.
func moveOnce(s *session, number int) (before int, err error) {
	payload := map[string][]byte{"accord.request_id": bytes.Repeat([]byte{byte(number)}, 16)}
	for range 20 {
		if err = s.Query(preparedMove, 3, 1, 3, 1, 4).CustomPayload(payload).Scan(&before); err == nil {
			break
		}
	}
	return before, err
}

func TestTransactionsApplyOnceWhenNodeIsKilled(t *testing.T) {
	s := connect(t, false)
	var workers sync.WaitGroup
	var seen sync.Map
	slots := make(chan struct{}, 8)
	for number := range 200 {
		slots <- struct{}{}
		if number == 50 {
			check(t, syscall.Kill(envInt(t, "ACCORDD_PID"), syscall.SIGKILL))
		}
		workers.Add(1)
		go func() {
			defer workers.Done()
			if before, err := moveOnce(s, number); err != nil {
				t.Error(err)
			} else if _, repeated := seen.LoadOrStore(before, true); repeated {
				t.Errorf("two transactions read %d units", before)
			}
			<-slots
		}()
	}
	workers.Wait()
	equal(t, units(t, s, 3, 4), []int{800, 1200})
}
