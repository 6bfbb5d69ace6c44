package accordd

import (
	"context"
	"encoding/json"
	"time"

	"github.com/gocql/gocql"

	"accordd/internal/retry"
)

const feedQuery = "SELECT cursor, event FROM accord.feed WHERE tables = ? AND after = ?"

// FeedEvent is a transaction, a heartbeat, or a part of a snapshot.
type FeedEvent struct {
	// Cursor is where to resume. Store it with the effects of the event. In a snapshot, it is empty until the last event.
	Cursor string
	// JSON is the whole event as one JSON object.
	JSON json.RawMessage
}

// Feed is an endless stream of events in serial order, without gaps or repeats. It is for one goroutine.
type Feed struct {
	// RetryFor is how long Next retries transient errors. NewFeed sets it to 30 s.
	RetryFor time.Duration

	session     *gocql.Session
	tables      string
	after       string
	pagingState []byte
	ready       []FeedEvent
}

// NewFeed follows tables, a list such as "bank.accounts, shop". The argument after is "oldest", "now", "snapshot" or a
// cursor. The first call of [Feed.Next] contacts the cluster, and reports invalid arguments.
func NewFeed(session *gocql.Session, tables, after string) *Feed {
	return &Feed{RetryFor: retry.Time, session: session, tables: tables, after: after}
}

// Next waits for the next event. A heartbeat comes about once a second. After an error or a cancellation, another call
// continues from the same place.
func (f *Feed) Next(ctx context.Context) (FeedEvent, error) {
	for len(f.ready) == 0 {
		if err := f.fetchWithRetries(ctx); err != nil {
			return FeedEvent{}, err
		}
	}
	event := f.ready[0]
	f.ready = f.ready[1:]
	return event, nil
}

func (f *Feed) fetchWithRetries(ctx context.Context) error {
	deadline := time.Now().Add(f.RetryFor)
	for failures := 1; ; failures++ {
		err := f.fetch(ctx)
		if err == nil || !retry.IsTransient(err) || !time.Now().Before(deadline) {
			return err
		}
		if !retry.BackOff(ctx, failures) {
			return ctx.Err()
		}
	}
}

func (f *Feed) fetch(ctx context.Context) error {
	// A node holds the query while there is nothing new, so speculative execution would always start.
	query := f.session.Query(feedQuery, f.tables, f.after).WithContext(ctx).Idempotent(false)
	page := query.RetryPolicy(&retry.Failover{}).PageState(f.pagingState).Iter()
	var events []FeedEvent
	var cursor, text string
	after := f.after
	for page.Scan(&cursor, &text) {
		// A node repeats the cursor in a heartbeat if the feed has not advanced.
		if cursor != after {
			events = append(events, FeedEvent{Cursor: cursor, JSON: json.RawMessage(text)})
		}
		if cursor != "" {
			after = cursor
		}
	}
	pagingState := page.PageState()
	if err := page.Close(); err != nil {
		return err
	}
	f.ready, f.after, f.pagingState = events, after, pagingState
	return nil
}
