package machine

// MaxToolOutput bounds the output of a tool such as getent or py-spy that is kept.
const MaxToolOutput = 256 << 10

// ToolOutput keeps the first MaxToolOutput bytes.
type ToolOutput []byte

// Write implements io.Writer.
func (o *ToolOutput) Write(p []byte) (int, error) {
	*o = append(*o, p[:min(len(p), MaxToolOutput-len(*o))]...)
	return len(p), nil
}
