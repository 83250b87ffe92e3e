package client_test

import (
	"fmt"
	"log"
	"os"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
)

// A tool submits a program that runs in an image. For a job of roles, it would pin the image once,
// and apply it to the Exec of each role.
func ExampleCluster_UpsertWorld_image() {
	ctx, muster, done := connect() // a client of a new "muster dev"
	defer done()
	cluster := muster.Cluster()
	name := must(os.MkdirTemp("", "image-")) // or "registry.example.org/lab/train:1"
	defer os.Remove(name)

	pinned, err := image.Pin(ctx, name)
	if err != nil {
		log.Fatal(err)
	}
	program := &musterv1.Exec{Program: "python3", Args: []string{"train.py"}} // empty for the entry point
	// This also adds your login for the registry. For an open cluster, clear pinned.Credentials first.
	pinned.Apply(program)
	program.Image.Mounts = []*musterv1.Mount{{Source: "/data", Target: "/input", ReadOnly: true}}

	_, err = cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: "train",
		Shape: &musterv1.Shape{Dims: []uint32{2}},
		On:    []*musterv1.Label{{Key: "gpu", Value: "h100"}},
		Exec:  program,
	}})
	if err != nil {
		log.Fatal(err)
	}
	view, err := cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{"train"}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%.19s\n", view.GetWorlds()[0].GetSpec().GetExec().GetImage().GetDigest())
	// Output: sha256:075d3ddf5a3a
}
