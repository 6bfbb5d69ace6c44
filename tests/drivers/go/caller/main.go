// Caller makes the calls of test_outcomes.py with the Go package.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/gocql/gocql"

	"accordd"
	"accordd/interactive"
)

// gocql tells nodes apart by their IP addresses. This gives each port its own, and connects to the real one.
type byPort struct{ host string }

func (byPort) Translate(_ net.IP, port int) (net.IP, int) {
	return net.IPv4(127, 1, byte(port>>8), byte(port)), port
}

func (b byPort) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(b.host, port))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func call(session *gocql.Session, kind string, timeout time.Duration, text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var err error
	switch kind {
	case "once":
		_, err = accordd.ExecOnce(session.Query(text).WithContext(ctx), gocql.MustRandomUUID())
	case "transact":
		err = interactive.Run(ctx, session, func(txn *interactive.Txn) error { return txn.Exec(text) })
	default:
		_, err = accordd.NewFeed(session, text, "now").Next(ctx)
	}
	return err
}

func main() {
	cluster := gocql.NewCluster(os.Args[1])
	cluster.Port = must(strconv.Atoi(os.Args[2]))
	cluster.Authenticator = gocql.PasswordAuthenticator{Username: os.Args[3], Password: os.Args[4]}
	cluster.AddressTranslator, cluster.Dialer = byPort{}, byPort{os.Args[1]}
	cluster.PoolConfig.HostSelectionPolicy = gocql.DCAwareRoundRobinPolicy("east")
	cluster.RetryPolicy = &gocql.SimpleRetryPolicy{NumRetries: 1}
	cluster.Timeout, cluster.ConnectTimeout = time.Hour, time.Hour
	session := must(cluster.CreateSession())
	defer session.Close()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fields := strings.Split(input.Text(), "\t")
		switch err := call(session, fields[0], must(time.ParseDuration(fields[1]+"ms")), fields[2]); {
		case err == nil:
			fmt.Println("ok")
		case errors.Is(err, accordd.ErrUnknownOutcome):
			fmt.Printf("unknown %q\n", err)
		case accordd.IsDuplicate(err):
			fmt.Println("duplicate")
		case accordd.IsFailedCheck(err):
			fmt.Println("check")
		default:
			fmt.Printf("failed %q\n", err)
		}
	}
}
