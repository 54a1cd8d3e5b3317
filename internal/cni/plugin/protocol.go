package plugin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/version"
)

// serve answers the call of a runtime with one of the functions, and returns the exit code. It adds what the
// specification asks for and package skel lacks: errors and VERSION name the runtime's version, and CNI_PATH is
// optional.
func serve(funcs skel.CNIFuncs, about string) int {
	if _, given := os.LookupEnv("CNI_PATH"); !given {
		_ = os.Setenv("CNI_PATH", DefaultBinDir) // fails only for an invalid name
	}
	spoken := version.Current()
	for _, f := range []*func(*skel.CmdArgs) error{&funcs.Add, &funcs.Del, &funcs.Check, &funcs.GC, &funcs.Status} {
		handle := *f
		if handle == nil {
			continue
		}
		*f = func(args *skel.CmdArgs) (err error) {
			defer func() {
				if p := recover(); p != nil { // a runtime can read only JSON
					err = fmt.Errorf("the plugin has a bug, please report it: %v", p)
				}
			}()
			spoken, _ = new(version.ConfigDecoder).Decode(args.StdinData) // skel has decoded it before
			return handle(args)
		}
	}
	err := skel.PluginMainFuncsWithError(funcs, versions{version.All}, about)
	if err == nil {
		return 0
	}
	_ = json.NewEncoder(os.Stdout).Encode(struct { // there is no other way to report an error
		Version string `json:"cniVersion"`
		*types.Error
	}{spoken, err})
	return 1
}

// versions answers VERSION.
type versions struct{ version.PluginInfo }

// inputTimeout is how long VERSION waits for its input. People who ask by hand give none.
const inputTimeout = time.Second

// Encode writes the supported versions, with the version that the runtime has named on standard input.
func (v versions) Encode(w io.Writer) error {
	type answer struct {
		Version   string   `json:"cniVersion"`
		Supported []string `json:"supportedVersions"`
	}
	named := make(chan string, 1)
	go func() {
		var input answer
		_ = json.NewDecoder(os.Stdin).Decode(&input) // without a version, the answer has the current one
		named <- input.Version
	}()
	a := answer{Version: version.Current(), Supported: v.SupportedVersions()}
	select {
	case given := <-named:
		a.Version = cmp.Or(given, a.Version)
	case <-time.After(inputTimeout):
	}
	return json.NewEncoder(w).Encode(a)
}

// prevResult returns the result in the configuration, or nil if it has none.
func prevResult(conf *types.PluginConf) (*current.Result, error) {
	if conf.RawPrevResult == nil {
		return nil, nil
	}
	unreadable := func(problem any) error {
		return types.NewError(types.ErrDecodingFailure, "prevResult cannot be read", fmt.Sprint(problem))
	}
	for _, field := range []string{"interfaces", "ips", "routes"} {
		if list, _ := conf.RawPrevResult[field].([]any); slices.Contains(list, nil) { // the library would panic
			return nil, unreadable(field + " has an element that is null")
		}
	}
	if err := version.ParsePrevResult(conf); err != nil {
		return nil, unreadable(err)
	}
	result, err := current.NewResultFromResult(conf.PrevResult)
	if err != nil {
		return nil, unreadable(err)
	}
	return result, nil
}

// appendResult returns the result of the earlier plugins, which may be nil, with that of this one added.
func appendResult(earlier, own *current.Result) *current.Result {
	if earlier == nil {
		return own
	}
	for _, ip := range own.IPs {
		*ip.Interface += len(earlier.Interfaces)
	}
	earlier.Interfaces = append(earlier.Interfaces, own.Interfaces...)
	earlier.IPs = append(earlier.IPs, own.IPs...)
	earlier.Routes = append(earlier.Routes, own.Routes...)
	if !own.DNS.IsEmpty() {
		earlier.DNS = own.DNS
	}
	return earlier
}
