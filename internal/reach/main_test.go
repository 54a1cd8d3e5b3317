package reach

import (
	"os"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
)

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }
