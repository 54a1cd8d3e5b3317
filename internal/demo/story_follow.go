//go:build linux

package demo

import (
	"bufio"
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// pollInterval is the time between two looks at a condition.
const pollInterval = 20 * time.Millisecond

func (t *story) follow(ctx context.Context) error {
	t.out.section("FOLLOW: another host keeps a verified copy of the log, with a certificate that can only read")
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	said, says, err := os.Pipe()
	if err != nil {
		return err
	}
	defer said.Close()
	const follow = "varve --context auditor log follow copy"
	t.prompt(follow + " &")
	follower, err := t.start(ctx, follow, says)
	says.Close()
	if err != nil {
		return err
	}
	defer func() {
		cancel()
		_ = follower.Wait() // it only says that the follower was killed
	}()
	// The copy exists when the follower prints its first line.
	line, err := bufio.NewReader(said).ReadString('\n')
	if err != nil {
		return fmt.Errorf("%s: %w", follow, err)
	}
	t.quote(line)
	return t.verifyCopy(ctx)
}

// verifyCopy waits until the copy has the node's chain, and compares their states.
func (t *story) verifyCopy(ctx context.Context) error {
	const verify = "varve log verify --log copy"
	t.prompt(verify)
	for range timing.Every(ctx, pollInterval) {
		out, err := t.output(ctx, verify)
		if err != nil {
			return err
		}
		node, err := t.status(ctx, false)
		if err != nil {
			return err
		}
		if strings.Contains(out, hex.EncodeToString(node.Chain)) {
			t.quote(excerpt(out, "Records", "Chain", "Verdict"))
			state, err := extract(out, `Replay digest +(\w+)`)
			t.check(state == hex.EncodeToString(node.StateDigest),
				"the copy has the node's %d events, its hash chain %s, and its state", node.Revision, short(node.Chain))
			return err
		}
	}
	return fmt.Errorf("the copy has not caught up with the node: %w", context.Cause(ctx))
}
