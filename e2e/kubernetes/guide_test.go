package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/strvals"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// nearcast is the path of the program.
var nearcast string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "nearcast-kubernetes")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	nearcast = filepath.Join(dir, "nearcast")
	build := exec.Command("go", "build", "-o", nearcast, "./cmd/nearcast")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%v: %s", err, out))
	}
	m.Run()
}

// blocks returns the guide's blocks of code in one language.
func blocks(t *testing.T, language string) (found []string) {
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```").FindAllStringSubmatch(read(t, root, "docs/KUBERNETES.md"), -1) {
		found = append(found, m[1])
	}
	if found == nil {
		t.Fatalf("the guide has no %s", language)
	}
	return found
}

// A cluster has the results of the guide's commands for one context of kubectl.
type cluster struct {
	releases map[string]release
	applied  []metav1.Object // by kubectl
}

// objects returns all objects of the cluster.
func (c *cluster) objects(t *testing.T) (objects []metav1.Object) {
	for _, r := range c.releases {
		rendered, _ := r.mustRender(t)
		objects = append(objects, rendered...)
	}
	return append(objects, c.applied...)
}

// followGuide runs the commands of the guide in a copy of the examples. It imitates kubectl and helm. It returns the clusters by their contexts.
func followGuide(t *testing.T) map[string]*cluster {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(examples)); err != nil {
		t.Fatal(err)
	}
	clusters := map[string]*cluster{}
	var c *cluster
	for line := range strings.Lines(strings.NewReplacer("\\\n", "", "'", "").Replace(strings.Join(blocks(t, "sh"), ""))) {
		words := strings.Fields(line)
		is := func(pattern string) bool {
			return regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(words, " "))
		}
		switch {
		case is(`nearcast keygen \w+ --out \S+`):
			keygen := exec.Command(nearcast, words[1:]...)
			keygen.Dir = dir
			public := strings.TrimSpace(string(must(keygen.Output())(t)))
			config := filepath.Join(dir, "nearcast.yaml")
			write(t, config, strings.ReplaceAll(read(t, config), "PUBLIC-"+strings.TrimSuffix(words[4], ".key"), public))
		case is(`kubectl config use-context \S+`):
			c = &cluster{releases: map[string]release{}}
			clusters[words[3]] = c
		case is(`kubectl create namespace \S+`):
			c.applied = append(c.applied, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: words[3]}})
		case is(`kubectl -n \S+ create secret generic \S+( --from-file=\S+)+`):
			secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: words[2], Name: words[6]}, StringData: map[string]string{}}
			for _, flag := range words[7:] {
				name := strings.TrimPrefix(flag, "--from-file=")
				secret.StringData[name] = read(t, dir, name)
			}
			c.applied = append(c.applied, secret)
		case is(`kubectl apply( -f \S+)+`):
			for i := 3; i < len(words); i += 2 {
				c.applied = append(c.applied, must(decode(read(t, dir, words[i])))(t)...)
			}
		case is(`helm -n \S+ upgrade --install \S+ \S+ -f \S+( --set-file \S+)+`):
			r := release{namespace: words[2], name: words[5], chart: filepath.Join(examples, words[6])}.with(t, read(t, dir, words[8]))
			for i := 10; i < len(words); i += 2 {
				if err := strvals.ParseIntoFile(words[i], r.values, func(name []rune) (any, error) { return read(t, dir, string(name)), nil }); err != nil {
					t.Fatal(err)
				}
			}
			c.releases[r.name] = r
		default:
			t.Fatalf("the test does not know this command of the guide: %s", line)
		}
	}
	return clusters
}

// Each block of YAML begins with "# FILE" or "# part of FILE", and has the text of this file.
func TestGuideShowsTheFiles(t *testing.T) {
	for _, block := range blocks(t, "ya?ml") {
		title, shown, _ := strings.Cut(block, "\n")
		name, part := strings.CutPrefix(strings.TrimPrefix(title, "# "), "part of ")
		if text := read(t, examples, name); shown != text && !(part && strings.Contains("\n"+text, "\n"+shown)) {
			t.Errorf("the guide differs from %s:\n%s", name, shown)
		}
	}
	page := read(t, root, "docs/KUBERNETES.md")
	for _, f := range must(os.ReadDir(examples))(t) {
		if !strings.Contains(page, f.Name()) {
			t.Errorf("the guide does not name %s", f.Name())
		}
	}
	for _, link := range regexp.MustCompile(`\]\(([^:)#]+)[#)]`).FindAllStringSubmatch(page, -1) {
		if _, err := os.Stat(filepath.Join(root, "docs", link[1])); err != nil {
			t.Errorf("a link of the guide is broken: %v", err)
		}
	}
}

// manifests returns the objects of all examples.
func manifests(t *testing.T) (objects []metav1.Object) {
	for _, path := range must(filepath.Glob(examples + "/*.yaml"))(t) {
		if filepath.Base(path) == "nearcast.yaml" || strings.HasSuffix(path, ".values.yaml") {
			continue
		}
		some, err := decode(read(t, path))
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		objects = append(objects, some...)
	}
	return objects
}

func TestManifestsFitTogether(t *testing.T) {
	checkObjects(t, manifests(t))
	for _, c := range followGuide(t) {
		checkObjects(t, c.objects(t))
	}
}

// A config has the parts of nearcast.yaml that must match objects of Kubernetes.
type config struct {
	Mesh    struct{ Join, Connect []string }
	Regions []struct {
		Name        string
		Capacity    float64
		MaxCapacity float64 `json:"max_capacity"`
		Backends    struct {
			DNS      string
			Port     int32
			Capacity float64
		}
	}
}

func unmarshal[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &value); err != nil {
		t.Fatal(err)
	}
	return value
}

func TestAutoscalerMatchesTheRegion(t *testing.T) {
	scaler := all[*autoscalingv2.HorizontalPodAutoscaler](manifests(t))[0].Spec
	metric := scaler.Metrics[0].External
	region := unmarshal[config](t, read(t, examples, "nearcast.yaml")).Regions[0]
	pod := region.Backends.Capacity
	if got := metric.Metric.Selector.MatchLabels["region"]; got != region.Name {
		t.Errorf("the autoscaler reads the region %q, want %q", got, region.Name)
	}
	if float64(*scaler.MinReplicas)*pod != region.Capacity || float64(scaler.MaxReplicas)*pod != region.MaxCapacity {
		t.Error("minReplicas and maxReplicas do not match capacity and max_capacity")
	}
	const targetLoad, tolerance = 0.8, 1.1 // the defaults of nearcast and of Kubernetes
	if metric.Target.AverageValue.AsApproximateFloat64()*tolerance >= targetLoad*pod {
		t.Error("the region is full before the autoscaler adds a pod")
	}
	if !strings.Contains(read(t, examples, "prometheus-adapter.values.yaml"), "seriesQuery: "+metric.Metric.Name+"\n") {
		t.Errorf("prometheus-adapter does not offer %s", metric.Metric.Name)
	}
}
