package hardware

import "os"

// machineMemory returns the bytes of RAM of this machine; 0 if they are unknown.
func machineMemory() uint64 { return ramOf(os.DirFS("/")) }
