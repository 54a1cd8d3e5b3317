package dns

import (
	"os"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestMain(m *testing.M) { os.Exit(testns.Main(testleak.Tests{M: m}, "dns")) }
