// Package accordd sends writes with request ids and follows the feed of accordd, with gocql.
// Interactive transactions and snapshots are in [accordd/interactive].
package accordd

import (
	"context"
	"errors"
	"io"
	"math/rand"
	"net"
	"time"

	"github.com/gocql/gocql"
)

// Version is the release of accordd that this module belongs to.
const Version = "0.7.0"

// retryTime must stay well below the nodes' outcome_retention, after which a write would execute again.
const retryTime = 30 * time.Second

// code returns the protocol's error code, or -1 unless a node has sent the error.
func code(err error) int {
	var response gocql.RequestError
	if errors.As(err, &response) {
		return response.Code()
	}
	return -1
}

// isTransient reports whether the same request may succeed later or on another node.
func isTransient(err error) bool {
	switch code(err) {
	case gocql.ErrCodeUnavailable, gocql.ErrCodeOverloaded, gocql.ErrCodeBootstrapping, gocql.ErrCodeReadTimeout:
		return true
	}
	var network net.Error
	return errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, gocql.ErrNoConnections) || errors.Is(err, gocql.ErrNoStreams) ||
		errors.Is(err, gocql.ErrConnectionClosed) || errors.Is(err, gocql.ErrTimeoutNoResponse)
}

// backOff pauses for up to about a second. It returns false if ctx has ended.
func backOff(ctx context.Context, failures int) bool {
	timer := time.NewTimer(time.Duration(rand.Int63n(int64(time.Millisecond) << min(failures, 10))))
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err() == nil
}
