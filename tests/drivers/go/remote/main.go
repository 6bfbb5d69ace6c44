// Remote sends the requests of remote.py with gocql; the build tag v2 selects version 2.
// It is no test binary, because in those gocql does not tell the node its name.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	cluster := newCluster(os.Args[1])
	cluster.Port = must(strconv.Atoi(os.Args[2]))
	cluster.Keyspace = "k"
	cluster.Timeout = 3 * time.Minute
	session := must(cluster.CreateSession())
	defer session.Close()
	policy := &speculation{NumAttempts: 2, TimeoutDelay: must(time.ParseDuration(os.Args[3] + "ms"))}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fields := strings.Split(input.Text(), "\t")
		go func() {
			var values []any
			for _, field := range fields[4:] {
				values = append(values, must(strconv.Atoi(field)))
			}
			ctx, cancel := context.WithTimeout(context.Background(), must(time.ParseDuration(fields[1]+"ms")))
			defer cancel()
			query := session.Query(fields[3], values...).WithContext(ctx).Idempotent(fields[2] == "true")
			if err := query.SetSpeculativeExecutionPolicy(policy).Exec(); err != nil {
				fmt.Printf("%s\t%q\n", fields[0], err)
			} else {
				fmt.Printf("%s\t\n", fields[0])
			}
		}()
	}
}
