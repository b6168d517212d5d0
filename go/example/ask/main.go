// Command ask prints where a Run would go. Run it in a Pod: ask BERTH_NAMESPACE RUN_NAMESPACE RUN
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"berth.dev/go/berth"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: ask BERTH_NAMESPACE RUN_NAMESPACE RUN")
	}
	ctx := context.Background()
	client, err := berth.InCluster(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	run := berth.Run(os.Args[2], os.Args[3], "")
	filtered, err := client.Filter(ctx, run)
	if err != nil {
		log.Fatal(err)
	}
	for _, row := range filtered.GetRows() {
		for _, rejection := range row.GetRejections() {
			fmt.Println(row.GetCandidate().GetName(), "is ruled out:", rejection.GetReason())
		}
	}

	scored, err := client.Score(ctx, run)
	if err != nil {
		log.Fatal(err)
	}
	for _, row := range scored.GetRows() {
		fmt.Println(row.GetCandidate().GetName(), "scores", row.GetTotal())
	}
}
