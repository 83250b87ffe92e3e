package client_test

import (
	"errors"
	"fmt"
	"log"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A tool runs a program as two ranks on the hosts, waits for its end, and reads its output.
func ExampleCluster_UpsertWorld() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()
	cluster := muster.Cluster()

	created, err := cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: "hello",
		Shape: &musterv1.Shape{Dims: []uint32{2}},
		Exec:  &musterv1.Exec{Program: "sh", Args: []string{"-c", "echo hello from $RANK of $WORLD_SIZE"}},
	}})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := cluster.WaitWorld(ctx, "hello", created.GetGeneration(), client.UntilCompleted); err != nil {
		log.Fatal(err)
	}

	request := &musterv1.LogsRequest{World: "hello"}
	for {
		page, err := cluster.Logs(ctx, request)
		if err != nil {
			log.Fatal(err)
		}
		for _, chunk := range page.GetChunks() {
			fmt.Printf("[%d] %s", chunk.GetRank(), chunk.GetData())
		}
		if !page.GetMore() {
			break
		}
		request.Cursor = page.GetCursor()
	}
	// Unordered output:
	// [0] hello from 0 of 2
	// [1] hello from 1 of 2
}

// A wait for a world that fails ends with the first cause.
func ExampleCluster_WaitWorld() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()
	cluster := muster.Cluster()

	_, err := cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: "train",
		Shape: &musterv1.Shape{Dims: []uint32{2}},
		Exec:  &musterv1.Exec{Program: "sh", Args: []string{"-c", `[ $RANK = 0 ] || exit 3`}},
	}})
	if err != nil {
		log.Fatal(err)
	}

	_, err = cluster.WaitWorld(ctx, "train", 0, client.UntilCompleted)
	if missed, ok := errors.AsType[*client.Missed](err); ok {
		cause := missed.World.GetFirstCause()
		fmt.Println(missed.World.GetCondition().GetStatus())
		fmt.Printf("rank %d exited with %d\n", cause.GetRank(), cause.GetExit().GetCode())
	} else if err != nil {
		log.Fatal(err)
	}
	// Output:
	// STATUS_FAILED
	// rank 1 exited with 3
}

// A watch from a number of the state also returns the events that have happened since.
func ExampleCluster_Watch() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()
	cluster := muster.Cluster()

	spec := &musterv1.WorldSpec{World: "train", Shape: &musterv1.Shape{Dims: []uint32{1}}}
	created, err := cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: spec})
	if err != nil {
		log.Fatal(err)
	}
	me, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 0})
	if err != nil {
		log.Fatal(err)
	}
	if err := me.Complete(ctx); err != nil {
		log.Fatal(err)
	}

	errCompleted := errors.New("the world is Completed")
	request := &musterv1.WatchRequest{
		From:   created.GetNumber(),
		Worlds: []string{"train"},
		Kinds:  []musterv1.Event_Kind{musterv1.Event_KIND_WORLD_STATUS},
	}
	err = cluster.Watch(ctx, request, func(response *musterv1.WatchResponse) error {
		for _, event := range response.GetEvents() {
			fmt.Println(event.GetWorld(), event.GetStatus())
			if event.GetStatus() == musterv1.Status_STATUS_COMPLETED {
				return errCompleted // any error ends the watch
			}
		}
		return nil
	})
	if !errors.Is(err, errCompleted) {
		log.Fatal(err)
	}
	// Output:
	// train STATUS_LIVE
	// train STATUS_COMPLETED
}
