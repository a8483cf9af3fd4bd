// Package kubernetes tests the Helm charts and docs/KUBERNETES.md without a cluster. It is a module of its own, so that nearcast does not depend on Helm.
package kubernetes

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"
)

const (
	root     = "../.."
	examples = root + "/deploy/kubernetes"
)

// A release is a chart with its values, as "helm install" gets them.
type release struct {
	name, namespace, chart string
	values                 map[string]any
}

// with returns the release with more values, given as YAML.
func (r release) with(t *testing.T, values string) release {
	r.values = loader.MergeMaps(r.values, must(loader.LoadValues(strings.NewReader(values)))(t))
	return r
}

// render returns the objects of the release, and its notes.
func (r release) render() (objects []metav1.Object, notes string, err error) {
	chart, err := loader.Load(r.chart)
	if err != nil {
		return nil, "", err
	}
	values, err := util.ToRenderValues(chart, r.values, common.ReleaseOptions{Name: r.name, Namespace: r.namespace, IsInstall: true}, nil)
	if err != nil {
		return nil, "", err
	}
	files, err := engine.Render(chart, values)
	if err != nil {
		return nil, "", err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if filepath.Base(name) == "NOTES.txt" {
			notes = files[name]
			continue
		}
		some, err := decode(files[name])
		if err != nil {
			return nil, "", fmt.Errorf("%s: %w", name, err)
		}
		objects = append(objects, some...)
	}
	return objects, notes, nil
}

func (r release) mustRender(t *testing.T) ([]metav1.Object, string) {
	t.Helper()
	objects, notes, err := r.render()
	if err != nil {
		t.Fatal(err)
	}
	return objects, notes
}

// decode reads YAML documents into the types of the Kubernetes API. An unknown or repeated field is an error.
func decode(text string) (objects []metav1.Object, err error) {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(appsv1.AddToScheme, autoscalingv2.AddToScheme, corev1.AddToScheme, policyv1.AddToScheme, rbacv1.AddToScheme)
	if err := groups.AddToScheme(scheme); err != nil {
		return nil, err
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for documents := utilyaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return objects, nil
		} else if err != nil {
			return nil, err
		}
		if json, err := yaml.YAMLToJSON(document); err == nil && string(json) == "null" {
			continue
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return nil, err
		}
		objects = append(objects, object.(metav1.Object))
	}
}

// all returns the objects of one type.
func all[T metav1.Object](objects []metav1.Object) (found []T) {
	for _, o := range objects {
		if o, ok := o.(T); ok {
			found = append(found, o)
		}
	}
	return found
}

// named returns an object, and ends the test if it is missing.
func named[T metav1.Object](t *testing.T, objects []metav1.Object, namespace, name string) (none T) {
	t.Helper()
	for _, o := range all[T](objects) {
		if o.GetNamespace() == namespace && o.GetName() == name {
			return o
		}
	}
	t.Fatalf("there is no %T %s/%s", none, namespace, name)
	return none
}

// must returns a function that returns the value, or ends the test with the error.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	return string(must(os.ReadFile(filepath.Join(path...)))(t))
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}
