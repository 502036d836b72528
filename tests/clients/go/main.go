// Drives etcd's own Go client through what its packages are for; see ../README.md.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/leasing"
	"go.etcd.io/etcd/client/v3/mirror"
	"go.etcd.io/etcd/client/v3/namespace"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Output(3, err.Error())
		os.Exit(1)
	}
}

func expect(holds bool, what string, found ...any) {
	if !holds {
		log.Output(2, fmt.Sprint("not so: ", what, ": ", found))
		os.Exit(1)
	}
}

func connect() *clientv3.Client {
	authorities := x509.NewCertPool()
	expect(authorities.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("CA_FILE")))), "an authority")
	pair := must(tls.LoadX509KeyPair(os.Getenv("CERT_FILE"), os.Getenv("KEY_FILE")))
	return must(clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ENDPOINTS"), ","),
		DialTimeout: 5 * time.Second,
		TLS:         &tls.Config{RootCAs: authorities, Certificates: []tls.Certificate{pair}},
		Username:    os.Getenv("NAME"),
		Password:    os.Getenv("PASSWORD"),
	}))
}

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	client := connect()
	defer client.Close()
	must(client.Delete(ctx, "go/", clientv3.WithPrefix())) // of a former run
	for _, story := range []func(context.Context, *clientv3.Client){
		lockAndElect, countInTransactions, cacheWithLeases, stayInNamespace, copyAndFollow,
		askForProgress, readInPieces,
	} {
		story(ctx, client)
	}
	fmt.Println("ok")
}

func lockAndElect(ctx context.Context, client *clientv3.Client) {
	one := must(concurrency.NewSession(client, concurrency.WithTTL(5)))
	two := must(concurrency.NewSession(client, concurrency.WithTTL(5)))
	first, second := concurrency.NewMutex(one, "go/lock"), concurrency.NewMutex(two, "go/lock")
	check(first.Lock(ctx))
	expect(second.TryLock(ctx) == concurrency.ErrLocked, "a lock has one holder")
	locked := make(chan error)
	go func() { locked <- second.Lock(ctx) }()
	check(first.Unlock(ctx))
	check(<-locked)
	held := must(client.Txn(ctx).If(second.IsOwner()).Then(clientv3.OpPut("go/guarded", "1")).Commit())
	expect(held.Succeeded, "the holder writes")

	election := concurrency.NewElection(one, "go/election")
	check(election.Campaign(ctx, "one"))
	leaders := concurrency.NewElection(two, "go/election").Observe(ctx)
	seen := <-leaders
	expect(string(seen.Kvs[0].Value) == "one", "who leads", seen)
	check(election.Proclaim(ctx, "one again"))
	seen = <-leaders
	expect(string(seen.Kvs[0].Value) == "one again", "who leads", seen)
	check(one.Close())
	_, err := concurrency.NewElection(two, "go/election").Leader(ctx)
	expect(err == concurrency.ErrElectionNoLeader, "nobody leads without a lease", err)
	check(two.Close())
}

func countInTransactions(ctx context.Context, client *clientv3.Client) {
	done := make(chan error)
	for range 8 {
		go func() {
			_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
				stm.Put("go/counter", stm.Get("go/counter")+"x")
				return nil
			}, concurrency.WithAbortContext(ctx))
			done <- err
		}()
	}
	for range 8 {
		check(<-done)
	}
	found := must(client.Get(ctx, "go/counter"))
	expect(string(found.Kvs[0].Value) == "xxxxxxxx", "each counted once", found)
}

func cacheWithLeases(ctx context.Context, client *clientv3.Client) {
	one, closeOne, err := leasing.NewKV(client, "go/leasing/")
	check(err)
	defer closeOne()
	two, closeTwo, err := leasing.NewKV(client, "go/leasing/")
	check(err)
	defer closeTwo()
	must(one.Put(ctx, "go/cached", "1"))
	must(one.Get(ctx, "go/cached"))
	must(two.Put(ctx, "go/cached", "2")) // takes the lease on the key back first
	found := must(one.Get(ctx, "go/cached"))
	expect(string(found.Kvs[0].Value) == "2", "nobody reads what was cached", found)
}

func stayInNamespace(ctx context.Context, client *clientv3.Client) {
	inside, watcher := namespace.NewKV(client.KV, "go/space/"), namespace.NewWatcher(client.Watcher, "go/space/")
	written := must(inside.Put(ctx, "a", "1"))
	expect(string(must(client.Get(ctx, "go/space/a")).Kvs[0].Value) == "1", "the prefix is there")
	watching, stop := context.WithCancel(ctx)
	defer stop()
	event := (<-watcher.Watch(watching, "a", clientv3.WithRev(written.Header.Revision))).Events[0]
	expect(string(event.Kv.Key) == "a", "the prefix is not shown", event)
	expect(must(inside.Get(ctx, "", clientv3.WithPrefix())).Count == 1, "what is outside is not shown")
}

func copyAndFollow(ctx context.Context, client *clientv3.Client) {
	for batch := range 25 { // 2,500 keys are three pages
		var puts []clientv3.Op
		for i := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("go/mirrored/%02d%02d", batch, i), "1"))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}
	syncer := mirror.NewSyncer(client, "go/mirrored/", 0)
	pages, errors := syncer.SyncBase(ctx)
	copied := 0
	for page := range pages {
		copied += len(page.Kvs)
	}
	check(<-errors)
	expect(copied == 2500, "all keys are copied", copied)
	must(client.Delete(ctx, "go/mirrored/", clientv3.WithPrefix()))
	watching, stop := context.WithCancel(ctx)
	defer stop()
	deleted := 0
	for answer := range syncer.SyncUpdates(watching) {
		check(answer.Err())
		deleted += len(answer.Events)
		if deleted == 2500 {
			return
		}
	}
	expect(false, "all deletions are followed", deleted)
}

func askForProgress(ctx context.Context, client *clientv3.Client) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	answers := client.Watch(watching, "go/quiet", clientv3.WithCreatedNotify())
	created := <-answers
	expect(created.Created, "the watch stands", created)
	written := must(client.Put(ctx, "go/elsewhere", "1"))
	for { // a member may be asked before it has applied the write
		check(client.RequestProgress(watching))
		progress := <-answers
		expect(progress.IsProgressNotify(), "progress is told", progress)
		if progress.Header.Revision >= written.Header.Revision {
			return
		}
	}
}

func readInPieces(ctx context.Context, client *clientv3.Client) {
	value := strings.Repeat("v", 10_000)
	for hundred := range 5 {
		puts := make([]clientv3.Op, 100)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf("go/streamed/%d%02d", hundred, i), value)
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}
	all := must(client.Get(ctx, "go/streamed/", clientv3.WithPrefix()))
	stream := must(client.GetStream(ctx, "go/streamed/", clientv3.WithPrefix()))
	pieced := must(clientv3.GetStreamToGetResponse(stream))
	expect(len(pieced.Kvs) == 500 && pieced.Count == all.Count, "all keys come", len(pieced.Kvs))
	for i, row := range pieced.Kvs {
		expect(string(row.Key) == string(all.Kvs[i].Key), "in order", i)
	}
}
