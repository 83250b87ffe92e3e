// Command member joins with nothing but its environment, and prints as what it has joined.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"muster/transport/client"
)

func main() {
	if client.Preempted() {
		fmt.Println("preempted")
		return
	}
	muster, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer muster.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	me, err := muster.Join(ctx, client.MemberConfig{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s/%d\n", me.Proc().GetWorld(), me.Proc().GetRank())
	me.Progress(7)
	if err := me.Complete(ctx); err != nil {
		log.Fatal(err)
	}
}
