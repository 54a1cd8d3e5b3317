package testcluster

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

// shiftedClock is amd64 code for clock_gettime, with which Go reads the time. It asks the kernel, and adds the
// number behind it to the seconds of the wall clock.
var shiftedClock = []byte{
	0xb8, 228, 0, 0, 0, // mov eax, 228: the system call clock_gettime
	0x0f, 0x05, // syscall
	0x85, 0xff, // test edi, edi: the wall clock is number 0
	0x75, 10, // jnz ret
	0x48, 0x8b, 0x15, 6, 0, 0, 0, // mov rdx, [seconds]
	0x48, 0x01, 0x16, // add [rsi], rdx
	0xc3,       // ret
	0xcc, 0xcc, // seconds must be aligned
}

// SetClock sets the wall clock of the machine's agent ahead of the real time, or behind it. The clocks of all other
// processes stay as they are. After a restart, the agent has the real time again.
func (m *Machine) SetClock(ahead time.Duration) error {
	for limit := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		err := m.setClock(int64(ahead / time.Second))
		if err == nil {
			return nil
		}
		if !errors.Is(err, errStarting) || time.Now().After(limit) {
			return fmt.Errorf("clock of machine %s: %w", m.Name, err)
		}
	}
}

// errStarting: the kernel has not loaded the agent's program yet, or Go has not looked for the clock yet.
var errStarting = errors.New("the agent has not started")

func (m *Machine) setClock(seconds int64) error {
	if runtime.GOARCH != "amd64" {
		return errors.New("can be set on amd64 only")
	}
	end, err := m.vdsoEnd()
	if err != nil {
		return err
	}
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", m.Agent.PID()), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer memory.Close()
	// The last bytes of the vDSO's pages are not used.
	code := binary.LittleEndian.AppendUint64(shiftedClock, uint64(seconds))
	at, old := end-int64(len(code)), make([]byte, len(code))
	if _, err := memory.ReadAt(old, at); err != nil {
		return err
	}
	if !bytes.HasPrefix(old, shiftedClock) && !bytes.Equal(old, make([]byte, len(old))) {
		return errors.New("the end of the vDSO is in use")
	}
	function, err := clockPointer(m.Agent.Cmd.Path)
	pointer := make([]byte, 8)
	if err == nil {
		_, err = memory.ReadAt(pointer, function)
	}
	if err == nil && binary.LittleEndian.Uint64(pointer) == 0 {
		err = errStarting
	}
	if err == nil {
		_, err = memory.WriteAt(code, at)
	}
	if err == nil {
		_, err = memory.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(at)), function)
	}
	return err
}

// vdsoEnd returns the address after the vDSO, the code that the kernel gives to the agent's process.
func (m *Machine) vdsoEnd() (end int64, err error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", m.Agent.PID()))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(maps)) {
		if strings.HasSuffix(line, "[vdso]\n") {
			var start int64
			_, err := fmt.Sscanf(line, "%x-%x", &start, &end)
			return end, err
		}
	}
	return 0, errStarting
}

var clockPointers sync.Map // by path, since a binary has 100,000 symbols

// clockPointer returns the address of the variable in which a Go program has the address of clock_gettime.
func clockPointer(binary string) (int64, error) {
	if known, ok := clockPointers.Load(binary); ok {
		return known.(int64), nil
	}
	f, err := elf.Open(binary)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	all, err := f.Symbols()
	if err != nil {
		return 0, err
	}
	for _, s := range all {
		if s.Name == "runtime.vdsoClockgettimeSym" {
			clockPointers.Store(binary, int64(s.Value))
			return int64(s.Value), nil
		}
	}
	return 0, fmt.Errorf("%s: has no pointer to the clock", binary)
}
