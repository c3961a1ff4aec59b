// The load of src/main.rs, through etcd's own client. `run --remote` builds and calls this program.
//
// Each goroutine has one request in progress, and all share one connection with mutual TLS. The keys, the
// values, the timing and the line of JSON must stay the same as in src/main.rs. An error ends the run.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	// Debian installs this package without the `v3` of its module path.
	"go.etcd.io/etcd/client/pkg/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	maxKeys = 10_000
	// Large values get fewer keys.
	maxBytes = 32 << 20
	usage    = "usage: etcd-load ADDRESS KEYS_DIR fill|put|get CLIENTS SECONDS VALUE_BYTES"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 7 || !slices.Contains([]string{"fill", "put", "get"}, os.Args[3]) {
		log.Fatal(usage)
	}
	work, clients := os.Args[3], must(strconv.Atoi(os.Args[4]))
	window := time.Duration(must(strconv.ParseFloat(os.Args[5], 64)) * float64(time.Second))
	value := strings.Repeat("v", must(strconv.Atoi(os.Args[6])))
	// This program has a much smaller heap than a real application. With the default setting, it would collect
	// garbage far more often, on the cores that the servers need.
	debug.SetGCPercent(800)
	client := connect(os.Args[1], os.Args[2])
	defer client.Close()

	results := make([][]time.Duration, clients)
	var group sync.WaitGroup
	start := time.Now()
	for first := range results {
		group.Add(1)
		go func(first int) {
			defer group.Done()
			results[first] = run(client, work, value, first, clients, start.Add(window))
		}(first)
	}
	group.Wait()
	latencies := slices.Concat(results...)
	count, seconds := len(latencies), time.Since(start).Seconds()
	slices.Sort(latencies)
	ms := func(percent int) float64 { return latencies[(count-1)*percent/100].Seconds() * 1e3 }
	fmt.Printf(`{"count": %d, "seconds": %g, "p50": %g, "p99": %g, "max": %g}`+"\n",
		count, seconds, ms(50), ms(99), ms(100))
}

// connect returns once the node has answered a read, so that the handshake is not timed.
func connect(address, keys string) *clientv3.Client {
	files := transport.TLSInfo{
		CertFile:      filepath.Join(keys, "etcd.pem"),
		KeyFile:       filepath.Join(keys, "etcd.key"),
		TrustedCAFile: filepath.Join(keys, "ca.pem"),
	}
	config := clientv3.Config{Endpoints: []string{"https://" + address}, TLS: must(files.ClientConfig())}
	client := must(clientv3.New(config))
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	must(client.Get(ctx, "absent"))
	return client
}

// run is one of the concurrent callers. It returns the latency of each request.
func run(client *clientv3.Client, work, value string, first, step int, end time.Time) []time.Duration {
	keys := min(max(maxBytes/len(value), 1), maxKeys)
	// A deadline would cost a timer for each request, in both the client and the server.
	ctx := context.Background()
	var latencies []time.Duration
	for number := first; ; number += step {
		// A prime factor scatters the requests over all keys.
		key := fmt.Sprintf("key-%08d", number*7919%keys)
		sent := time.Now()
		switch {
		case work == "fill" && number >= keys, work != "fill" && !sent.Before(end):
			return latencies
		case work == "get":
			// A read is linearizable unless it has the option `WithSerializable`.
			if found := must(client.Get(ctx, key)).Kvs; len(found) != 1 || string(found[0].Value) != value {
				log.Fatalf("%s has another value", key)
			}
		default:
			must(client.Put(ctx, key, value))
		}
		latencies = append(latencies, time.Since(sent))
	}
}
