// Runs an unmodified Temporal server with accordd as its Cassandra store, and completes workflows on it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"go.temporal.io/api/enums/v1"
	"go.temporal.io/api/serviceerror"
	"go.temporal.io/api/workflowservice/v1"
	"go.temporal.io/sdk/client"
	sdklog "go.temporal.io/sdk/log"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	queue      = "example"
	concurrent = 25
)

// Double is the activity.
func Double(number int) (int, error) {
	return 2 * number, nil
}

// Quadruple is the workflow: an activity, a timer and another activity.
func Quadruple(ctx workflow.Context, number int) (int, error) {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{StartToCloseTimeout: 10 * time.Second})
	if err := workflow.ExecuteActivity(ctx, Double, number).Get(ctx, &number); err != nil {
		return 0, err
	}
	if err := workflow.Sleep(ctx, time.Second); err != nil {
		return 0, err
	}
	err := workflow.ExecuteActivity(ctx, Double, number).Get(ctx, &number)
	return number, err
}

// retry repeats a call for a while, as an application would during a failover.
func retry(call func() error) (err error) {
	for range 60 {
		if err = call(); err == nil {
			return nil
		}
		time.Sleep(time.Second)
	}
	return err
}

func connect(ctx context.Context) (temporal client.Client, err error) {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	options := client.Options{HostPort: frontend, Logger: sdklog.NewStructuredLogger(logger)}
	if temporal, err = client.NewLazyClient(options); err != nil {
		return nil, err
	}
	return temporal, retry(func() error {
		_, err := temporal.WorkflowService().RegisterNamespace(ctx, &workflowservice.RegisterNamespaceRequest{
			Namespace:                        client.DefaultNamespace,
			WorkflowExecutionRetentionPeriod: durationpb.New(24 * time.Hour),
		})
		if exists := new(serviceerror.NamespaceAlreadyExists); errors.As(err, &exists) {
			return nil
		}
		return err
	})
}

func complete(ctx context.Context, temporal client.Client, id string, number int) error {
	options := client.StartWorkflowOptions{
		ID:                    id,
		TaskQueue:             queue,
		WorkflowIDReusePolicy: enums.WORKFLOW_ID_REUSE_POLICY_REJECT_DUPLICATE,
	}
	var result int
	err := retry(func() error {
		run, err := temporal.ExecuteWorkflow(ctx, options, Quadruple, number)
		if err != nil {
			return err
		}
		return run.Get(ctx, &result)
	})
	if err == nil && result != 4*number {
		return fmt.Errorf("workflow %s returned %d instead of %d", id, result, 4*number)
	}
	return err
}

func run(ctx context.Context, host string, port, workflows int) error {
	if err := migrate(host, port); err != nil {
		return err
	}
	server, err := newServer(host, port)
	if err != nil {
		return err
	}
	if err := server.Start(); err != nil {
		return err
	}
	temporal, err := connect(ctx)
	if err != nil {
		return err
	}
	// A worker cannot start until the server's cache has the new namespace.
	if err := retry(func() error {
		tasks := worker.New(temporal, queue, worker.Options{})
		tasks.RegisterWorkflow(Quadruple)
		tasks.RegisterActivity(Double)
		return tasks.Start()
	}); err != nil {
		return err
	}
	var completed atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrent)
	start := time.Now().Unix()
	for number := range workflows {
		group.Go(func() error {
			if err := complete(ctx, temporal, fmt.Sprintf("%d-%d", start, number), number); err != nil {
				return err
			}
			if count := completed.Add(1); count%100 == 0 || count == int64(workflows) {
				fmt.Println("completed", count)
			}
			return nil
		})
	}
	return group.Wait()
}

func main() {
	host := flag.String("host", "127.0.0.1", "address of an accordd node")
	port := flag.Int("port", 9042, "client port of all nodes")
	workflows := flag.Int("workflows", 1000, "number of workflows")
	flag.Parse()
	if err := run(context.Background(), *host, *port, *workflows); err != nil {
		log.Fatal(err)
	}
}
