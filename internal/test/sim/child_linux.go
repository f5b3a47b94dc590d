package sim

import "syscall"

// withTest makes a child process end with the test that started it, however that ends.
func withTest() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
