// Actors is a small actor system built on the Go SDK. A manager creates a world, two hosts spawn
// its four procs, and each proc runs one counter actor. deploy/docs/guides/actors.md explains it.
//
// All parts run in this process to keep the example short. They communicate only through the
// cluster, so each could be a program on another machine.
package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"muster/transport/client"
)

func main() {
	log.SetFlags(0)
	muster, err := client.New(client.Config{}) // reads MUSTER_SERVERS
	if err != nil {
		log.Fatal(err)
	}
	defer muster.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, muster, func(line string) { fmt.Println(line) }); err != nil {
		log.Fatal(err)
	}
}

// run starts the system, makes one actor fail and recover, and stops the system.
func run(ctx context.Context, muster *client.Client, print func(string)) error {
	m, err := startManager(ctx, muster, "counters")
	if err != nil {
		return err
	}
	defer m.me.Leave(ctx)

	var watcher sync.WaitGroup
	defer watcher.Wait()
	watchCtx, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	watcher.Go(func() {
		if err := m.watch(watchCtx, print); err != nil && watchCtx.Err() == nil {
			log.Print(err)
		}
	})

	for _, name := range []string{"actors-a", "actors-b"} {
		host, err := startHost(ctx, muster, name, m.world)
		if err != nil {
			return err
		}
		defer host.Leave(ctx)
	}
	if err := m.awaitLive(ctx); err != nil {
		return err
	}
	for _, message := range []string{"2", "3", "three", "reset", "7"} {
		reply, err := m.ask(ctx, 3, message)
		if err != nil {
			return err
		}
		print(fmt.Sprintf("sent %s, got %s", message, reply))
	}
	if err := m.stop(ctx); err != nil {
		return err
	}
	watcher.Wait() // It returns after the last event of the world.
	return nil
}
