// One application's load through etcd's own Go client; side_by_side.py and faults.py build and run it.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	v3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	deadline = 5 * time.Second
	warmUps  = 30 // reads before the clock starts, while the client connects to every member
)

var (
	endpoints   = flag.String("endpoints", "", "the members' URLs, separated by commas")
	authority   = flag.String("cacert", "", "the CA's certificate")
	certificate = flag.String("cert", "", "the user's certificate")
	privateKey  = flag.String("key", "", "the user's private key")
	prefix      = flag.String("prefix", "", "what the keys start with")
	keys        = flag.Int("keys", 10000, "keys that exist under the prefix")
	callers     = flag.Int("callers", 64, "requests in flight")
	seconds     = flag.Float64("seconds", 3, "start no request after so long")
	value       = strings.Repeat("v", 256)
)

type operation func(ctx context.Context, c *v3.Client, key string)

var operations = map[string]operation{"put": put, "txn": txn, "get": get}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func put(ctx context.Context, c *v3.Client, key string) { must(c.Put(ctx, key, value)) }

func txn(ctx context.Context, c *v3.Client, key string) {
	exists := v3.Compare(v3.Version(key), ">", 0)
	if !must(c.Txn(ctx).If(exists).Then(v3.OpPut(key, value), v3.OpGet(key)).Commit()).Succeeded {
		log.Fatalf("%s is missing", key)
	}
}

func get(ctx context.Context, c *v3.Client, key string) {
	if len(must(c.Get(ctx, key)).Kvs) != 1 {
		log.Fatalf("%s is missing", key)
	}
}

// call runs an operation on a random key, and returns how long it took.
func call(run operation, c *v3.Client) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	start := time.Now()
	run(ctx, c, fmt.Sprintf("%s%06d", *prefix, rand.N(*keys)))
	return time.Since(start)
}

// pace starts 100 puts and 100 gets a second, for -seconds and until standard input ends. A latency
// counts from the scheduled start, so a stall shows in every request that it delays.
func pace(c *v3.Client) {
	var ended atomic.Bool
	go func() {
		io.Copy(io.Discard, os.Stdin)
		ended.Store(true)
	}()
	var times [2][]time.Duration
	var lock sync.Mutex
	var group sync.WaitGroup
	failed := 0
	fmt.Println("READY")
	start := time.Now()
	for n := 0; n < 2 || !ended.Load() || time.Since(start).Seconds() < *seconds; n++ {
		due := start.Add(time.Duration(n) * 5 * time.Millisecond)
		time.Sleep(time.Until(due))
		group.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), deadline)
			defer cancel()
			key := fmt.Sprintf("%s%06d", *prefix, rand.N(*keys))
			_, err := c.Do(ctx, []v3.Op{v3.OpPut(key, value), v3.OpGet(key)}[n%2])
			took := time.Since(due)
			lock.Lock()
			defer lock.Unlock()
			if err != nil {
				failed++
				took = max(took, deadline)
			}
			times[n%2] = append(times[n%2], took)
		})
	}
	group.Wait()
	var p99 time.Duration
	for _, own := range times {
		slices.Sort(own)
		p99 = max(p99, own[len(own)*99/100])
	}
	fmt.Printf(`RESULT {"p99_us": %d, "failed": %d}`+"\n", p99.Microseconds(), failed)
}

func main() {
	flag.Parse()
	run, known := operations[flag.Arg(0)]
	if !known && flag.Arg(0) != "paced" {
		log.Fatalf("give put, txn, get or paced, not %q", flag.Arg(0))
	}
	files := transport.TLSInfo{TrustedCAFile: *authority, CertFile: *certificate, KeyFile: *privateKey}
	c := must(v3.New(v3.Config{
		Endpoints: strings.Split(*endpoints, ","),
		TLS:       must(files.ClientConfig()),
		Logger:    zap.NewNop(),
	}))
	defer c.Close()
	for range warmUps {
		call(get, c)
	}
	if !known {
		pace(c)
		return
	}

	byCaller := make([][]time.Duration, *callers)
	var group sync.WaitGroup
	start := time.Now()
	for n := range byCaller {
		group.Go(func() {
			for time.Since(start).Seconds() < *seconds {
				byCaller[n] = append(byCaller[n], call(run, c))
			}
		})
	}
	group.Wait()
	elapsed := time.Since(start).Seconds()

	times := slices.Concat(byCaller...)
	slices.Sort(times)
	n := len(times)
	fmt.Printf(`RESULT {"n": %d, "rps": %f, "p50_us": %d, "p99_us": %d}`+"\n",
		n, float64(n)/elapsed, times[n/2].Microseconds(), times[n*99/100].Microseconds())
}
