package client_test

import (
	"context"
	"fmt"
	"log"
	"os"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// train is the program of each rank. Its host has put servers, world, rank and credential into its
// environment, so both configurations are empty.
func train() {
	ctx := context.Background()
	muster, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer muster.Close()
	me, err := muster.Join(ctx, client.MemberConfig{})
	if err != nil {
		log.Fatal(err)
	}
	for step := uint64(1); step <= 120; step++ {
		me.Progress(step) // after the work of the step
		if step%50 == 0 {
			me.Phase("save") // before a checkpoint, which may take longer than a step
		}
	}
	if err := me.Complete(ctx); err != nil {
		log.Fatal(err)
	}
}

// A program reports its steps, and the cluster records how far its world has come.
func ExampleMember_Progress() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()

	self, err := os.Executable() // calls train if that is its argument
	if err != nil {
		log.Fatal(err)
	}
	_, err = muster.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: "train",
		Shape: &musterv1.Shape{Dims: []uint32{2}},
		Exec:  &musterv1.Exec{Program: self, Args: []string{"train"}},
	}})
	if err != nil {
		log.Fatal(err)
	}
	world, err := muster.Cluster().WaitWorld(ctx, "train", 0, client.UntilCompleted)
	if err != nil {
		log.Fatal(err)
	}
	// Hosts sample the steps, so the recorded one need not be the last.
	fmt.Println("the cluster has recorded a step:", world.GetStep() > 0)
	// Output: the cluster has recorded a step: true
}
