package base

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Ask prints a question, and returns the line that the user types.
func Ask(cmd *cobra.Command, question string) (string, error) {
	return AskUntil(cmd.Context(), cmd, question)
}

// AskUntil is Ask for a question that lapses when ctx ends.
func AskUntil(ctx context.Context, cmd *cobra.Command, question string) (string, error) {
	fmt.Fprint(cmd.ErrOrStderr(), question)
	answers := make(chan string, 1)
	go func() { // After an interrupt, this goroutine lasts until the process exits.
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		answers <- strings.TrimSpace(line)
	}()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case answer := <-answers:
		return answer, nil
	}
}
