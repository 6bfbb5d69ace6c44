// Caller makes the calls of test_outcomes.py with the Go package.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/gocql/gocql"

	"accordd"
	"accordd/interactive"
)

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
