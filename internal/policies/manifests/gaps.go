package manifests

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/phrase"
)

// keyed returns the gaps by a key that is the same on the other side exactly if the gap has not changed.
func (s *Source) keyed() map[string]gap {
	roots := map[string]map[string]bool{}
	for _, g := range s.gaps {
		if roots[g.Subject] == nil {
			roots[g.Subject] = map[string]bool{}
		}
		roots[g.Subject][g.Root] = true
	}
	all, counts := map[string]gap{}, map[string]int{}
	for _, g := range s.gaps {
		key := g.Digest
		if len(roots[g.Subject]) > 1 { // two environments may exchange their versions
			key += g.Root
		}
		counts[key]++
		all[key+strconv.Itoa(counts[key])] = g
	}
	return all
}

var gapNames = map[gitops.Gap]string{
	gitops.Chart: "charts", gitops.Remote: "remote sources, plugins and generators", gitops.Encrypted: "encrypted files",
	gitops.Broken: "invalid files and objects", gitops.Aside: "files that nothing deploys",
	gitops.Paused: "objects that Flux or Argo CD skip",
}

// compareGaps returns the gaps that change, and warnings about the others.
func compareGaps(sources [2]*Source) (changed, warnings []string) {
	gaps := [2]map[string]gap{sources[0].keyed(), sources[1].keyed()}
	listed, same := map[string]bool{}, map[gitops.Gap][]string{}
	settings := map[string][2]map[string]bool{}
	for side, s := range sources {
		for _, g := range s.gaps {
			if g.Gap != gitops.Setting {
				continue
			}
			if settings[g.Subject][0] == nil {
				settings[g.Subject] = [2]map[string]bool{{}, {}}
			}
			settings[g.Subject][side][g.Digest] = true
		}
	}
	for _, side := range []int{1, 0} { // the new side has the better words
		var subjects []string
		for key, g := range gaps[side] {
			switch _, both := gaps[1-side][key]; {
			case g.Gap == gitops.Setting:
				if values := settings[g.Subject]; side == 1 && len(values[0]) > 0 && !maps.Equal(values[0], values[1]) {
					changed = append(changed, g.Err.Error())
				}
			case both && g.Gap != gitops.Missing:
				if side == 1 && g.Gap != gitops.Unlisted {
					same[g.Gap] = append(same[g.Gap], g.Subject)
				}
				if side == 1 && g.Unrendered != "" {
					warnings = append(warnings, g.Err.Error())
				}
			case listed[g.Subject]:
			case g.Gap == gitops.Unlisted:
				warnings, subjects = append(warnings, g.Err.Error()), append(subjects, g.Subject)
			default:
				changed, subjects = append(changed, g.Err.Error()), append(subjects, g.Subject)
			}
		}
		for _, subject := range subjects {
			listed[subject] = true
		}
	}
	for kind, subjects := range same {
		slices.Sort(subjects)
		warning := fmt.Sprintf("not read, and the same on both sides: %s (%s)", gapNames[kind], phrase.List(slices.Compact(subjects), 3))
		if kind == gitops.Chart && sources[1].options.Helm == nil {
			warning += "; --helm renders them"
		}
		warnings = append(warnings, warning)
	}
	for _, kept := range sources[0].kept {
		if side := sources[1].sides[kept[0]]; side == nil || !side.names[kept[1]] {
			changed = append(changed,
				kept[1]+": it is removed, but stays in the cluster, since it is protected from pruning, as by prune: false; delete it there")
		}
	}
	unknown := maps.Clone(sources[0].unknown)
	maps.Copy(unknown, sources[1].unknown)
	if names := slices.Sorted(maps.Keys(unknown)); len(names) > 0 {
		problem, remedy := gitops.Lacking(names)
		warnings = append(warnings, fmt.Sprintf("%s; %s stands for one in names, and rules with one in a range or port are left out; %s",
			problem, standIn(names[0]), remedy))
	}
	return changed, warnings
}

// standIn returns a text for a variable that is valid in labels, names and DNS names.
func standIn(name string) string {
	return strings.TrimRight("var-"+strings.ToLower(strings.ReplaceAll(name, "_", "-")), "-")
}
