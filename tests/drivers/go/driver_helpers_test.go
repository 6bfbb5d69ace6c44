//go:build !v2

// The name of this file puts its tests before the one that kills a node.

package drivers

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gocql/gocql"

	"accordd"
	"accordd/interactive"
)

const addUnit = "UPDATE stock SET units += 1 WHERE id = ? IF EXISTS"

// lossyDialer makes connections that break when the response to a marked request arrives.
type lossyDialer struct {
	marker []byte
	// losses is how many further responses are lost.
	losses atomic.Int64
	// onLoss runs before the driver notices a loss.
	onLoss func()
}

func (d *lossyDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: conn, dialer: d}, nil
}

type lossyConn struct {
	net.Conn
	dialer  *lossyDialer
	isArmed atomic.Bool
}

func (c *lossyConn) Write(request []byte) (int, error) {
	if bytes.Contains(request, c.dialer.marker) && c.dialer.losses.Load() > 0 {
		c.dialer.losses.Add(-1)
		c.isArmed.Store(true)
	}
	return c.Conn.Write(request)
}

func (c *lossyConn) Read(response []byte) (int, error) {
	length, err := c.Conn.Read(response)
	if c.isArmed.Load() {
		c.dialer.onLoss()
		return 0, io.EOF
	}
	return length, err
}

// connectLossy opens a session with pages of one row, which can lose the responses to requests that contain marker.
func connectLossy(t *testing.T, marker []byte) (*session, *lossyDialer) {
	dialer := &lossyDialer{marker: marker, onLoss: func() {}}
	cluster := gocql.NewCluster(os.Getenv("ACCORDD_HOST"))
	cluster.Port = envInt(t, "ACCORDD_PORT")
	cluster.Keyspace = "shop"
	cluster.PageSize = 1
	cluster.Dialer = dialer
	s, err := cluster.CreateSession()
	check(t, err)
	t.Cleanup(s.Close)
	awaitAllNodes(t, s)
	return s, dialer
}

func failsWith(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || errors.Is(err, accordd.ErrUnknownOutcome) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want a refusal with %q", err, text)
	}
}

func TestExecOnceReplacesLostResponseByTheFirstResult(t *testing.T) {
	id := gocql.MustRandomUUID()
	s, dialer := connectLossy(t, id.Bytes())
	check(t, s.Query(setUnits, 0, 40).Exec())
	add := s.Query("UPDATE stock SET units += 1 WHERE id = ? IF units = 0", 40)
	dialer.losses.Store(2)
	rows, err := accordd.ExecOnce(add, id)
	check(t, err)
	equal(t, rows, []map[string]any{{"[applied]": true}})
	equal(t, dialer.losses.Load(), 0)
	rows, err = accordd.ExecOnce(add, gocql.MustRandomUUID())
	check(t, err)
	equal(t, rows, []map[string]any{{"[applied]": false, "units": 1}})
}

func TestExecOnceReportsUnknownOutcomeWhenCancelled(t *testing.T) {
	id := gocql.MustRandomUUID()
	lossy, dialer := connectLossy(t, id.Bytes())
	s := connect(t, false)
	check(t, s.Query(setUnits, 0, 41).Exec())
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	dialer.onLoss = cancel
	dialer.losses.Store(1)
	_, err := accordd.ExecOnce(lossy.Query(addUnit, 41).WithContext(ctx), id)
	equal(t, errors.Is(err, accordd.ErrUnknownOutcome), true)
	_, err = accordd.ExecOnce(s.Query(addUnit, 41).WithContext(ctx), id)
	equal(t, err, context.Canceled)
	_, err = accordd.ExecOnce(s.Query(addUnit, 41), id)
	check(t, err)
	equal(t, units(t, s, 41), []int{1})
}

func TestExecOnceRefusesBadInputAtOnce(t *testing.T) {
	s := connect(t, false)
	check(t, s.Query(setUnits, 0, 42).Exec())
	id := gocql.MustRandomUUID()
	_, err := accordd.ExecOnce(s.Query(addUnit, 42), id)
	check(t, err)
	for text, query := range map[string]*gocql.Query{
		"request id": s.Query(addUnit, 43),
		"marshal":    s.Query(addUnit, true),
		"expected 1": s.Query(addUnit, 42, 43),
	} {
		_, err = accordd.ExecOnce(query, id)
		failsWith(t, err, text)
	}
	_, err = accordd.ExecOnce(s.Query(addUnit, 42), gocql.UUID{})
	failsWith(t, err, "zero")
	equal(t, units(t, s, 42), []int{1})
}

func TestExecOnceReturnsValuesThatGocqlHasNoTypeFor(t *testing.T) {
	s := connect(t, false)
	check(t, s.Query(`CREATE TABLE odd (id int PRIMARY KEY, blobs map<blob, int>, pairs map<frozen<tuple<int, text>>, int>,
		near vector<float, 2>, many list<frozen<vector<int, 2>>>, plain map<text, int>)`).Exec())
	insert := `INSERT INTO odd (id, blobs, pairs, near, many, plain)
		VALUES (1, {0x02: 2, 0x01: 1}, {(1, 'a'): 3}, [0.5, 2], [[1, 2]], {'a': 1}) IF NOT EXISTS`
	check(t, s.Query(insert).Exec())
	rows, err := accordd.ExecOnce(s.Query(insert), gocql.MustRandomUUID())
	check(t, err)
	equal(t, rows, []map[string]any{{
		"[applied]": false,
		"id":        1,
		"blobs":     []interactive.Entry{{Key: []byte{1}, Value: 1}, {Key: []byte{2}, Value: 2}},
		"pairs":     []interactive.Entry{{Key: []any{1, "a"}, Value: 3}},
		"near":      []float32{0.5, 2},
		"many":      [][]int{{1, 2}},
		"plain":     map[string]int{"a": 1},
	}})
}

// A token-aware policy sends each attempt for a key to the same node first.
func TestExecOncePassesSickNode(t *testing.T) {
	s := connect(t, true)
	for item := 200; item < 230; item++ {
		rows, err := accordd.ExecOnce(s.Query("INSERT INTO stock (id) VALUES (?) IF NOT EXISTS", item), gocql.MustRandomUUID())
		check(t, err)
		equal(t, rows, []map[string]any{{"[applied]": true}})
	}
}

// pricesIn returns the prices that an event writes.
func pricesIn(t *testing.T, event accordd.FeedEvent) (prices []int) {
	var parsed struct {
		Changes []struct{ Values *struct{ Price int } }
	}
	check(t, json.Unmarshal(event.JSON, &parsed))
	for _, change := range parsed.Changes {
		if change.Values != nil {
			prices = append(prices, change.Values.Price)
		}
	}
	return prices
}

func nextWrite(t *testing.T, feed *accordd.Feed) accordd.FeedEvent {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		event, err := feed.Next(ctx)
		check(t, err)
		if len(pricesIn(t, event)) > 0 {
			return event
		}
	}
}

func TestFeed(t *testing.T) {
	s, dialer := connectLossy(t, []byte("shop.prices"))
	ctx := context.Background()
	check(t, s.Query("CREATE TABLE prices (id int PRIMARY KEY, price int) WITH cdc = true").Exec())
	for price := range 6 {
		check(t, s.Query("UPDATE prices SET price = ? WHERE id = 1", price).Exec())
	}

	t.Run("ResumesWithoutGapsOrRepeats", func(t *testing.T) {
		feed := accordd.NewFeed(s, "shop.prices", "oldest")
		var events []accordd.FeedEvent
		for price := range 6 {
			if price == 2 {
				dialer.losses.Store(2)
			}
			events = append(events, nextWrite(t, feed))
			equal(t, pricesIn(t, events[price]), []int{price})
		}
		equal(t, dialer.losses.Load(), 0)
		equal(t, nextWrite(t, accordd.NewFeed(s, "shop.prices", events[3].Cursor)), events[4])
	})

	t.Run("ContinuesSnapshotAfterAnError", func(t *testing.T) {
		feed := accordd.NewFeed(s, "shop.prices", "snapshot")
		event, err := feed.Next(ctx)
		check(t, err)
		equal(t, event.Cursor, "")
		prices := pricesIn(t, event)
		feed.RetryFor = 0
		// The feed tries each node before it reports an error.
		dialer.losses.Store(3)
		failures := 0
		for event.Cursor == "" {
			if event, err = feed.Next(ctx); err != nil {
				failures++
				feed.RetryFor = time.Minute
				equal(t, failures, 1)
			} else {
				prices = append(prices, pricesIn(t, event)...)
			}
		}
		equal(t, failures, 1)
		equal(t, prices[len(prices)-1], 5)
	})

	t.Run("ReportsBadInputAndCancellation", func(t *testing.T) {
		_, err := accordd.NewFeed(s, "shop.notes", "now").Next(ctx)
		failsWith(t, err, "cdc")
		_, err = accordd.NewFeed(s, "shop.prices", "").Next(ctx)
		failsWith(t, err, "cursor")
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		_, err = accordd.NewFeed(s, "shop.prices", "now").Next(cancelled)
		equal(t, errors.Is(err, context.Canceled), true)
	})
}
