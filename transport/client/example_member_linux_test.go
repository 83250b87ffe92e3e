package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A program joins a world and runs until an operator stops it.
func Example() {
	dev := startDevCluster() // runs "muster dev" for this example
	defer dev.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// With an empty Config, the client uses the environment or the user's login.
	muster, err := client.New(client.Config{Servers: dev.Servers, SecretFile: dev.SecretFile})
	if err != nil {
		log.Fatal(err)
	}
	defer muster.Close()
	me, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 0})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("joined as rank", me.Proc().GetRank())

	// An operator does this with "muster world stop train --reason maintenance".
	stop := &musterv1.StopRequest{Worlds: []string{"train"}, Reason: "maintenance"}
	if _, err := muster.Cluster().Stop(ctx, stop); err != nil {
		log.Fatal(err)
	}

	<-me.Done()
	if stopped, ok := errors.AsType[*client.Stopped](me.Err()); ok {
		fmt.Println("stopped for", stopped.Reason)
	}
	// Output:
	// joined as rank 0
	// stopped for maintenance
}

// A handler gives a member time to save its work. The stop waits for it.
func ExampleStopFunc() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	save := func(_ context.Context, order *musterv1.StopOrder) client.StopOutcome {
		fmt.Println("saving a checkpoint within", time.Duration(order.GetProcTimeoutNs()))
		return client.StopOutcome{}
	}
	if _, err := muster.Join(ctx, client.MemberConfig{World: "train", Handler: client.StopFunc(save)}); err != nil {
		log.Fatal(err)
	}

	request := &musterv1.StopRequest{Worlds: []string{"train"}, ProcTimeoutNs: int64(time.Minute)}
	stop, err := muster.Cluster().Stop(ctx, request)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := muster.Cluster().WaitStop(ctx, stop.GetOperation()); err != nil {
		log.Fatal(err)
	}
	fmt.Println("the stop is complete")
	// Output:
	// saving a checkpoint within 1m0s
	// the stop is complete
}

// Rank 1 finds rank 0, and follows it to another address. Each member is usually a process of its
// own.
func ExampleMember_Resolve() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	first := client.MemberConfig{World: "train", Rank: 0, Address: "tcp:127.0.0.1:9000"}
	if _, err := muster.Join(ctx, first); err != nil {
		log.Fatal(err)
	}
	me, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 1})
	if err != nil {
		log.Fatal(err)
	}

	route, err := me.Resolve(ctx, "train[0]") // waits until rank 0 has an address
	if err != nil {
		log.Fatal(err)
	}
	defer route.Close()
	changed := route.Changed() // before Location, so that no change is missed
	fmt.Println("rank 0 is at", route.Location().Address)

	// Rank 0 is started again, and listens on another port.
	first.Address = "tcp:127.0.0.1:9100"
	if _, err := muster.Join(ctx, first); err != nil {
		log.Fatal(err)
	}
	<-changed
	fmt.Println("rank 0 is at", route.Location().Address)
	// Output:
	// rank 0 is at tcp:127.0.0.1:9000
	// rank 0 is at tcp:127.0.0.1:9100
}

// Rank 1 posts a question to an actor of rank 0, and receives the reply. Each member is usually a
// process of its own.
func ExampleMember_Post() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	shards := func(_ context.Context, m client.Message) {
		fmt.Printf("%v asks: %s\n", m.From, m.Payload)
		m.Reply([]byte("shard 7"))
	}
	first := client.MemberConfig{World: "train", Rank: 0, Actors: map[string]client.MessageHandler{"shards": shards}}
	if _, err := muster.Join(ctx, first); err != nil {
		log.Fatal(err)
	}

	replies := make(chan client.Message, 1)
	loader := func(_ context.Context, m client.Message) { replies <- m }
	second := client.MemberConfig{World: "train", Rank: 1, Actors: map[string]client.MessageHandler{"loader": loader}}
	me, err := muster.Join(ctx, second)
	if err != nil {
		log.Fatal(err)
	}

	question := client.Post{From: "loader", To: "train[0].shards", Payload: []byte("which one is next?")}
	if err := me.Post(question).Wait(ctx); err != nil {
		log.Fatal(err) // a *client.Undeliverable has the reason
	}
	reply := <-replies
	fmt.Printf("%v replies: %s\n", reply.From, reply.Payload)
	// Output:
	// train[1].loader[0] asks: which one is next?
	// train[0].shards[0] replies: shard 7
}

// A member reports why it has failed, and an operator reads the cause.
func ExampleMember_Fail() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	spec := &musterv1.WorldSpec{World: "train", Shape: &musterv1.Shape{Dims: []uint32{1}}}
	if _, err := muster.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: spec}); err != nil {
		log.Fatal(err)
	}
	me, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 0, Machine: "gpu1"})
	if err != nil {
		log.Fatal(err)
	}
	if err := me.Fail(ctx, errors.New("the loss is NaN")); err != nil {
		log.Fatal(err)
	}

	explained, err := muster.Cluster().Explain(ctx, &musterv1.ExplainRequest{World: "train"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(explained.GetWorld().GetFirstCause().GetText())
	// Output: rank 0 on gpu1 failed: the loss is NaN
}

// A second process cannot take a rank whose holder is alive.
func ExampleRefusalOf() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	if _, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 0, Key: "first"}); err != nil {
		log.Fatal(err)
	}
	_, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 0, Key: "second"})
	fmt.Println(client.RefusalOf(err).GetReason())
	fmt.Println("may have been applied:", client.OutcomeUnknown(err))
	// Output:
	// REASON_ALREADY_EXISTS
	// may have been applied: false
}
