package gitops

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/internal/gitops/charts"
)

// folderJob is for a chart that no object names. It has its default values, and its release has the chart's name.
// It returns nil for a library.
func (r *reader) folderJob(dir string) *job {
	j := &job{folder: r.relative(dir), hooks: deployHooks}
	metadata := r.useFolder(j, dir, nil)
	if metadata.Type == "library" {
		return nil
	}
	j.Name = notInNames.ReplaceAllString(strings.ToLower(metadata.Name), "-")
	return j
}

// chartReader reads a chart with its dependencies.
type chartReader struct {
	*reader
	budget charts.Budget
	// source is what Flux takes of the repository. It is nil for other deployers.
	source *artifact
	dirs   []string
}

// useFolder gives a job the chart in a folder. source may be nil.
func (r *reader) useFolder(j *job, dir string, source *artifact) charts.Metadata {
	c := &chartReader{reader: r, source: source}
	chart, metadata, err := c.readChart(dir, 0)
	j.chart, j.dirs = chart, c.dirs
	j.fail(err)
	return metadata
}

func (r *chartReader) readChart(dir string, depth int) (chart charts.Chart, metadata charts.Metadata, err error) {
	r.dirs = append(r.dirs, dir)
	chart.Files = charts.Files{}
	if err := r.addChartFiles(chart.Files, dir, "", depth); err != nil {
		return chart, metadata, err
	}
	metadata, err = chart.Files.Metadata()
	if err != nil {
		return chart, metadata, err
	}
	for _, d := range metadata.Dependencies {
		dependency := charts.Chart{Source: charts.Source{URL: d.Repository, Name: d.Name, Version: d.Version}}
		name, isLocal := strings.CutPrefix(d.Repository, "file://")
		path := realPath(filepath.Join(dir, name))
		switch {
		case d.Repository == "": // helm says that it is missing
			continue
		case isLocal && (filepath.IsAbs(name) || !r.mayRead(path)):
			return chart, metadata, fmt.Errorf("the dependency %.200q %s", d.Repository, outside)
		case isLocal && !isChart(path):
			return chart, metadata, fmt.Errorf("the dependency %.200q is no folder with a chart", d.Repository)
		case isLocal:
			dependency, _, err = r.readChart(path, depth+1)
			if err != nil {
				return chart, metadata, err
			}
			r.namedCharts[path] = true
		}
		chart.Dependencies = append(chart.Dependencies, dependency)
	}
	return chart, metadata, nil
}

// addChartFiles adds a file or folder under its name in the chart. It follows links within the repository, as Helm does.
func (r *chartReader) addChartFiles(files charts.Files, path, name string, depth int) error {
	if r.source != nil && r.source.lacks(path) {
		return nil
	}
	if isLink(path) {
		r.dirs = append(r.dirs, realPath(path))
	}
	path = realPath(path)
	info, err := os.Stat(path)
	switch {
	case depth > maxNesting:
		return fmt.Errorf("its folders, links or dependencies have over the limit of %d levels", maxNesting)
	case !r.mayRead(path):
		return fmt.Errorf("%.200q %s", name, outside)
	case err != nil || (!info.IsDir() && !info.Mode().IsRegular()):
		return fmt.Errorf("%.200q is no regular file, or a link that leads nowhere in the repository", name)
	case !info.IsDir():
		data, err := readBytes(path)
		if err == nil {
			err = files.Add(name, data, &r.budget)
		}
		if err != nil {
			return fmt.Errorf("%.200q: %w", name, r.renamed(err))
		}
		return nil
	}
	if err := r.budget.Spend(0); err != nil {
		return err
	}
	names, folders, err := listAll(path)
	if err != nil {
		return r.renamed(err)
	}
	for _, below := range append(names, folders...) {
		if isProse(below) { // a checkout lacks it
			continue
		}
		if err := r.addChartFiles(files, below, filepath.Join(name, filepath.Base(below)), depth+1); err != nil {
			return err
		}
	}
	if name != "" && isChart(path) {
		r.namedCharts[path] = true
	}
	return nil
}
