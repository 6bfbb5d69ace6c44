//go:build v2

package drivers

import gocql "github.com/apache/cassandra-gocql-driver/v2"

type session = gocql.Session

func newSession(host string, port int, tokenAware bool) (*session, error) {
	cluster := gocql.NewCluster(host)
	cluster.Port = port
	cluster.Keyspace = "shop"
	// Version 2 logs nothing by default.
	cluster.Logger = gocql.NewLogger(gocql.LogLevelWarn)
	if tokenAware {
		cluster.PoolConfig.HostSelectionPolicy = gocql.TokenAwareHostPolicy(gocql.RoundRobinHostPolicy(), gocql.DoNotShuffleReplicas())
	}
	return cluster.CreateSession()
}
