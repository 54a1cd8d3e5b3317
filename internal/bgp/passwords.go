//go:build linux

package bgp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// passwordRetry is how long reading a password may take, and the pause before it is tried again.
const passwordRetry = 5 * time.Second

// Passwords is the source of TCP passwords.
type Passwords struct {
	// Read returns the password that an authSecretRef names. Its errors must not contain one.
	Read func(ctx context.Context, secret string) ([]byte, error)
	// Every is how often a password is read again.
	Every time.Duration
}

// Files returns the source that has each password in a file of a folder. The folder may be "".
func Files(dir string) Passwords {
	return Passwords{Every: time.Second, Read: func(_ context.Context, secret string) ([]byte, error) {
		if dir == "" {
			return nil, errors.New("the agent has no --bgp-passwords-dir; give it a folder with a file of that name")
		}
		text, err := os.ReadFile(filepath.Join(dir, filepath.Base(secret)))
		if err != nil {
			return nil, fmt.Errorf("%w; write the password into that file", err)
		}
		return bytes.TrimRight(text, "\r\n"), nil
	}}
}

// password is the result of the last attempt to read one.
type password struct {
	text string // empty if err is set
	err  error
	due  time.Time
}

func (p Passwords) read(ctx context.Context, secret string) password {
	ctx, cancel := context.WithTimeout(ctx, passwordRetry)
	defer cancel()
	text, err := p.Read(ctx, secret)
	unusable := len(text) == 0 || len(text) > unix.TCP_MD5SIG_MAXKEYLEN || !utf8.Valid(text)
	if err == nil && unusable {
		err = fmt.Errorf("want a text of 1 to %d bytes", unix.TCP_MD5SIG_MAXKEYLEN)
	}
	if err != nil {
		return password{err: err, due: time.Now().Add(min(p.Every, passwordRetry))}
	}
	return password{text: string(text), due: time.Now().Add(p.Every)}
}

// readPasswords keeps the passwords of all peers up to date, until ctx ends. The next update sends them.
func (b *BGP) readPasswords(ctx context.Context) {
	for {
		b.mu.Lock()
		peers, before := b.peers, b.passwords
		b.mu.Unlock()
		now := map[string]password{}
		for _, p := range peers {
			if _, done := now[p.Secret]; done || p.Secret == "" {
				continue
			}
			now[p.Secret] = before[p.Secret]
			if !time.Now().Before(now[p.Secret].due) {
				now[p.Secret] = b.Passwords.read(ctx, p.Secret)
			}
		}
		b.locked(func() { b.passwords = now })
		if !timing.Sleep(ctx, checkInterval) {
			return
		}
	}
}
