package base

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Ask prints a question, and returns the line that the user types.
func Ask(cmd *cobra.Command, question string) (string, error) {
	fmt.Fprint(cmd.ErrOrStderr(), question)
	answers := make(chan string, 1)
	go func() { // After an interrupt, this goroutine lasts until the process exits.
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		answers <- strings.TrimSpace(line)
	}()
	select {
	case <-cmd.Context().Done():
		return "", cmd.Context().Err()
	case answer := <-answers:
		return answer, nil
	}
}
