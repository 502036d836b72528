// One everyday workload through etcd's own Go client; everyday.py builds and runs it.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	v3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const prefix = "/registry/pods/"

var (
	endpoint = flag.String("endpoint", "", "the leader's URL")
	gateway  = flag.String("gateway", "", "the leader's URL for JSON")
	keys     = flag.Int("keys", 100000, "keys under the prefix")
	size     = flag.Int("value-bytes", 1024, "bytes of each value")
	seconds  = flag.Float64("seconds", 2, "start no operation after so long")
	ctx      = context.Background()
	end      = v3.GetPrefixRangeEnd(prefix)
	value    string
)

// An operation gets a client, and a number that no other operation has.
type operation func(c *v3.Client, n int)

type workload struct {
	workers int
	run     operation
	beside  operation // repeated by one more client, and not measured
}

var workloads = map[string]workload{
	"pages":            {1, listInPages, churn},
	"page":             {1, readPage, churn},
	"count":            {1, count, churn},
	"keys":             {1, listKeys, churn},
	"puts-beside-list": {8, put, listAll},
	"list-beside-puts": {1, listAll, put},
	"txn100":           {4, put100, nil},
	"watch":            {8, watchAndCancel, nil},
	"hashkv":           {1, hash, nil},
	"snapshot":         {1, snapshot, nil},
	"defragment":       {1, defragment, nil},
	"busy-defragment":  {1, defragment, put},
	"keep-alive":       {64, keepAlive, nil},
	"large-put":        {4, putLarge, nil},
	"lease":            {8, grantAndRevoke, nil},
	"lock":             {4, lock, nil},
	"stm":              {8, transfer, nil},
	"json-get":         {8, getAsJSON, nil},
	"json-page":        {1, readPageAsJSON, nil},
	"json-put":         {8, putAsJSON, nil},
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func name(n int) string { return fmt.Sprintf("%sdefault/pod-%08d", prefix, n) }

func expectAll(found int) {
	if found != *keys && found != *keys+1 { // churn adds one key at most
		log.Fatalf("found %d keys of %d", found, *keys)
	}
}

func fill(c *v3.Client, first int) {
	var puts []v3.Op
	for n := first; n < min(first+100, *keys); n++ {
		puts = append(puts, v3.OpPut(name(n), value))
	}
	must(c.Txn(ctx).Then(puts...).Commit())
}

func churn(c *v3.Client, n int) {
	key := name(n*7919%*keys) + "-short-lived"
	must(c.Put(ctx, key, value))
	must(c.Delete(ctx, key))
}

func listInPages(c *v3.Client, _ int) {
	key, revision, found := prefix, int64(0), 0
	for {
		page := must(c.Get(ctx, key, v3.WithRange(end), v3.WithLimit(500), v3.WithRev(revision)))
		if revision == 0 {
			revision = page.Header.Revision
		}
		found += len(page.Kvs)
		if !page.More {
			expectAll(found)
			return
		}
		key = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

var pageRevision int64

// readPage reads single pages from all over the range: at a million keys, etcd needs minutes for a list.
func readPage(c *v3.Client, n int) {
	_, place := math.Modf(0.5 + float64(n)*math.Phi)
	key := name(int(place * float64(*keys-500)))
	if n%200 == 0 {
		pageRevision = 0
	}
	page := must(c.Get(ctx, key, v3.WithRange(end), v3.WithLimit(500), v3.WithRev(pageRevision)))
	pageRevision = cmp.Or(pageRevision, page.Header.Revision)
	if len(page.Kvs) != 500 {
		log.Fatalf("a page has %d keys", len(page.Kvs))
	}
}

func count(c *v3.Client, _ int) {
	expectAll(int(must(c.Get(ctx, prefix, v3.WithPrefix(), v3.WithCountOnly())).Count))
}

func listKeys(c *v3.Client, _ int) {
	expectAll(len(must(c.Get(ctx, prefix, v3.WithPrefix(), v3.WithKeysOnly())).Kvs))
}

func listAll(c *v3.Client, _ int) {
	expectAll(len(must(c.Get(ctx, prefix, v3.WithPrefix())).Kvs))
}

func put(c *v3.Client, n int) { must(c.Put(ctx, fmt.Sprint("other/", n%10000), value)) }

func put100(c *v3.Client, n int) {
	puts := make([]v3.Op, 100)
	for i := range puts {
		puts[i] = v3.OpPut(fmt.Sprint("other/", (n*100+i)%10000), value[:min(256, len(value))])
	}
	must(c.Txn(ctx).Then(puts...).Commit())
}

func watchAndCancel(c *v3.Client, n int) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	if answer := <-c.Watch(watching, name(n), v3.WithCreatedNotify()); !answer.Created {
		log.Fatal("no watch: ", answer.Err())
	}
}

func hash(c *v3.Client, _ int) { must(c.HashKV(ctx, *endpoint, 0)) }

func snapshot(c *v3.Client, _ int) {
	answer := must(c.SnapshotWithVersion(ctx))
	defer answer.Snapshot.Close()
	must(io.Copy(io.Discard, answer.Snapshot))
}

func defragment(c *v3.Client, _ int) { must(c.Defragment(ctx, *endpoint)) }

var (
	connectRenewers sync.Once
	renewers        [8]*v3.Client
	leases          [64]v3.LeaseID
)

// keepAlive opens a stream for each renewal, on eight connections, as etcd's `benchmark lease-keepalive` does.
func keepAlive(c *v3.Client, n int) {
	connectRenewers.Do(func() {
		for i := range renewers {
			renewers[i] = connect()
		}
		for i := range leases {
			leases[i] = must(c.Grant(ctx, 100)).ID
		}
	})
	must(renewers[n%len(renewers)].KeepAliveOnce(ctx, leases[n%len(leases)]))
}

var large = strings.Repeat("v", 100<<10)

func putLarge(c *v3.Client, n int) { must(c.Put(ctx, fmt.Sprint("large/", n%100), large)) }

func grantAndRevoke(c *v3.Client, n int) {
	lease := must(c.Grant(ctx, 60))
	must(c.Put(ctx, fmt.Sprint("leased/", n), "up", v3.WithLease(lease.ID)))
	must(c.Revoke(ctx, lease.ID))
}

func lock(c *v3.Client, _ int) {
	session := must(concurrency.NewSession(c))
	must(0, concurrency.NewMutex(session, "lock").Lock(ctx))
	must(0, session.Close())
}

func transfer(c *v3.Client, n int) {
	from, to := fmt.Sprint("account/", n%1000), fmt.Sprint("account/", (n+500)%1000)
	must(concurrency.NewSTM(c, func(s concurrency.STM) error {
		s.Put(from, fmt.Sprint(len(s.Get(to))))
		s.Put(to, fmt.Sprint(len(s.Get(from))))
		return nil
	}))
}

var web = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8, DisableCompression: true}}

type fields map[string]any

// post calls the JSON gateway, and expects an answer of at least so many bytes.
func post(method string, request fields, least int) {
	body := bytes.NewReader(must(json.Marshal(request)))
	answer := must(web.Post(*gateway+"/v3/kv/"+method, "application/json", body))
	defer answer.Body.Close()
	if n := must(io.Copy(io.Discard, answer.Body)); answer.StatusCode != 200 || int(n) < least {
		log.Fatalf("%s: %s, %d bytes", method, answer.Status, n)
	}
}

func getAsJSON(_ *v3.Client, n int) { post("range", fields{"key": []byte(name(n % *keys))}, *size) }

func readPageAsJSON(_ *v3.Client, n int) {
	first := name(n * 7919 % (*keys - 500))
	post("range", fields{"key": []byte(first), "range_end": []byte(end), "limit": 500}, 500**size)
}

func putAsJSON(_ *v3.Client, n int) {
	post("put", fields{"key": fmt.Append(nil, "other/", n%10000), "value": []byte(value)}, 0)
}

func connect() *v3.Client {
	c := must(v3.New(v3.Config{Endpoints: []string{*endpoint}, Logger: zap.NewNop()}))
	must(c.Get(ctx, "connected"))
	return c
}

// repeat runs an operation in several workers while more() holds, and returns how often.
func repeat(workers int, run operation, more func(n int) bool) int64 {
	var group sync.WaitGroup
	var next, done atomic.Int64
	c := connect()
	for range workers {
		group.Go(func() {
			for n := int(next.Add(1) - 1); more(n); n = int(next.Add(1) - 1) {
				run(c, n)
				done.Add(1)
			}
		})
	}
	group.Wait()
	return done.Load()
}

func main() {
	flag.Parse()
	value = strings.Repeat("v", *size)
	if flag.Arg(0) == "fill" {
		repeat(4, func(c *v3.Client, n int) { fill(c, n*100) }, func(n int) bool { return n*100 < *keys })
		return
	}
	w, known := workloads[flag.Arg(0)]
	if !known {
		log.Fatalf("no workload %q", flag.Arg(0))
	}
	var over atomic.Bool
	var beside sync.WaitGroup
	if w.beside != nil {
		beside.Go(func() { repeat(1, w.beside, func(int) bool { return !over.Load() }) })
	}
	began := time.Now()
	done := repeat(w.workers, w.run, func(n int) bool {
		return n == 0 || time.Since(began).Seconds() < *seconds
	})
	took := time.Since(began)
	over.Store(true)
	beside.Wait()
	fmt.Printf("{\"n\": %d, \"rps\": %f}\n", done, float64(done)/took.Seconds())
}
