package accordd

import (
	"errors"

	"github.com/gocql/gocql"

	"accordd/interactive"
	"accordd/internal/retry"
)

// ExecOnce executes a write under a request id and returns its rows, with nil for null. It repeats the write for up to
// 30 s after a timeout, an overload or a lost node. The query's context limits the whole call. It replaces the query's
// custom payload and retry policy.
//
// After any error but [ErrUnknownOutcome], this call has not applied the write. Another call with the same id is safe
// within the nodes' outcome_retention.
func ExecOnce(query *gocql.Query, requestID gocql.UUID) ([]map[string]any, error) {
	if requestID == (gocql.UUID{}) {
		return nil, errors.New("the request id is zero; create one for each operation with gocql.RandomUUID")
	}
	// WithContext makes a copy. The columns of a statement with IF depend on its outcome, so the response must name them.
	query = query.WithContext(query.Context()).NoSkipMetadata()
	query.CustomPayload(map[string][]byte{"accord.request_id": requestID.Bytes()})
	var rows []map[string]any
	err := retry.SendWrite(query, "request "+requestID.String(), func(iter *gocql.Iter) (err error) {
		rows, err = interactive.ReadRows(iter)
		return err
	})
	return rows, err
}
