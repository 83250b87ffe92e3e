//go:build race

package bulk

func init() { raced = true }
