package main

import (
	"fmt"
	"strconv"
	"time"

	"go.temporal.io/server/common/cluster"
	"go.temporal.io/server/common/config"
	"go.temporal.io/server/common/dynamicconfig"
	"go.temporal.io/server/common/log"
	"go.temporal.io/server/common/persistence/sql/sqlplugin/sqlite"
	"go.temporal.io/server/temporal"
	"go.temporal.io/server/tools/cassandra"
)

const (
	keyspace     = "temporal"
	frontendPort = 7233
)

var frontend = fmt.Sprintf("127.0.0.1:%d", frontendPort)

// migrate creates the keyspace and applies Temporal's migrations with Temporal's own tool.
func migrate(host string, port int) error {
	for _, command := range [][]string{
		{"create", "--keyspace", keyspace, "--replication-factor", "3"},
		{"setup-schema", "--version", "0.0"},
		{"update-schema", "--schema-name", "cassandra/temporal"},
	} {
		common := []string{"migrate", "--endpoint", host, "--port", strconv.Itoa(port), "--keyspace", keyspace}
		if err := cassandra.RunTool(append(common, command...)); err != nil {
			return fmt.Errorf("%s: %w", command[0], err)
		}
	}
	return nil
}

// newServer configures all Temporal services in this process, with visibility records in memory.
func newServer(host string, port int) (temporal.Server, error) {
	services := map[string]config.Service{}
	for offset, name := range temporal.DefaultServices {
		services[name] = config.Service{RPC: config.RPC{
			GRPCPort:        frontendPort + offset,
			MembershipPort:  frontendPort - 300 + offset,
			BindOnLocalHost: true,
		}}
	}
	settings := &config.Config{
		Global: config.Global{
			Membership: config.Membership{MaxJoinDuration: time.Minute, BroadcastAddress: "127.0.0.1"},
		},
		Persistence: config.Persistence{
			DefaultStore:     "accordd",
			VisibilityStore:  "visibility",
			NumHistoryShards: 4,
			DataStores: map[string]config.DataStore{
				"accordd": {Cassandra: &config.Cassandra{Hosts: host, Port: port, Keyspace: keyspace}},
				"visibility": {SQL: &config.SQL{
					PluginName:        sqlite.PluginName,
					DatabaseName:      "visibility",
					ConnectAttributes: map[string]string{"mode": "memory", "cache": "shared"},
				}},
			},
		},
		ClusterMetadata: &cluster.Config{
			FailoverVersionIncrement: 10,
			MasterClusterName:        "example",
			CurrentClusterName:       "example",
			ClusterInformation: map[string]cluster.ClusterInformation{
				"example": {Enabled: true, InitialFailoverVersion: 1, RPCAddress: frontend},
			},
		},
		PublicClient: config.PublicClient{HostPort: frontend},
		Services:     services,
	}
	return temporal.NewServer(
		temporal.WithConfig(settings),
		temporal.ForServices(temporal.DefaultServices),
		temporal.WithDynamicConfigClient(dynamicconfig.NewNoopClient()),
		temporal.WithLogger(log.NewZapLogger(log.BuildZapLogger(log.Config{Level: "error"}))),
	)
}
