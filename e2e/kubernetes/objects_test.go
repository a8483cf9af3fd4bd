package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
)

// makePods returns the pods that the controllers of StatefulSets and Deployments would make.
func makePods(t *testing.T, objects []metav1.Object) (pods []*corev1.Pod) {
	add := func(owner metav1.Object, replicas *int32, selector *metav1.LabelSelector, template corev1.PodTemplateSpec) []*corev1.Pod {
		if !selects(selector.MatchLabels, template.Labels) {
			t.Errorf("%s does not select its own pods", owner.GetName())
		}
		for i := range *replicas {
			meta := metav1.ObjectMeta{Namespace: owner.GetNamespace(), Name: fmt.Sprintf("%s-%d", owner.GetName(), i), Labels: maps.Clone(template.Labels)}
			pods = append(pods, &corev1.Pod{ObjectMeta: meta, Spec: *template.Spec.DeepCopy()})
		}
		return pods[len(pods)-int(*replicas):]
	}
	for _, d := range all[*appsv1.Deployment](objects) {
		add(d, d.Spec.Replicas, d.Spec.Selector, d.Spec.Template)
	}
	for _, s := range all[*appsv1.StatefulSet](objects) {
		for i, pod := range add(s, s.Spec.Replicas, s.Spec.Selector, s.Spec.Template) {
			pod.Labels[appsv1.StatefulSetPodNameLabel], pod.Labels[appsv1.PodIndexLabel] = pod.Name, strconv.Itoa(i)
			pod.Labels[appsv1.StatefulSetRevisionLabel] = s.Name + "-0123456789"
			for _, claim := range s.Spec.VolumeClaimTemplates {
				pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim.Name})
			}
		}
	}
	return pods
}

func selects(selector, have map[string]string) bool {
	return len(selector) > 0 && labels.SelectorFromSet(selector).Matches(labels.Set(have))
}

func selectPods(pods []*corev1.Pod, namespace string, selector map[string]string) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return p.Namespace != namespace || !selects(selector, p.Labels) })
}

// containerPort returns the number of a named port.
func containerPort(t *testing.T, name intstr.IntOrString, protocol corev1.Protocol, containers ...corev1.Container) int32 {
	t.Helper()
	for _, c := range containers {
		for _, p := range c.Ports {
			if p.Name == name.StrVal && cmp.Or(p.Protocol, corev1.ProtocolTCP) == cmp.Or(protocol, corev1.ProtocolTCP) {
				return p.ContainerPort
			}
		}
	}
	t.Fatalf("no container has the port %s %s", name.String(), protocol)
	return 0
}

// probes returns the requests of a container's probes.
func probes(c corev1.Container) (requests []*corev1.HTTPGetAction) {
	for _, p := range []*corev1.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		if p != nil {
			requests = append(requests, p.HTTPGet)
		}
	}
	return requests
}

// mountedFiles returns the files of a mount by their paths. A folder without files has none.
func mountedFiles(t *testing.T, objects []metav1.Object, pod *corev1.Pod, c corev1.Container, mount corev1.VolumeMount) map[string]string {
	i := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
	if i < 0 {
		t.Fatalf("%s has no volume %s", pod.Name, mount.Name)
	}
	files := map[string]string{}
	add := func(data map[string]string, items []corev1.KeyToPath) {
		for name, text := range data {
			if items == nil {
				files[mount.MountPath+"/"+name] = text
			}
		}
		for _, item := range items {
			if files[mount.MountPath+"/"+item.Path] = data[item.Key]; data[item.Key] == "" {
				t.Errorf("the volume %s of %s lacks %s", mount.Name, pod.Name, item.Key)
			}
		}
	}
	switch v := pod.Spec.Volumes[i]; {
	case v.ConfigMap != nil:
		add(named[*corev1.ConfigMap](t, objects, pod.Namespace, v.ConfigMap.Name).Data, v.ConfigMap.Items)
	case v.Secret != nil:
		add(named[*corev1.Secret](t, objects, pod.Namespace, v.Secret.SecretName).StringData, v.Secret.Items)
	case v.Projected != nil:
		for _, s := range v.Projected.Sources {
			if s.ConfigMap != nil && s.ConfigMap.Name != "kube-root-ca.crt" { // Kubernetes makes this one
				add(named[*corev1.ConfigMap](t, objects, pod.Namespace, s.ConfigMap.Name).Data, s.ConfigMap.Items)
			}
			if s.Secret != nil {
				add(named[*corev1.Secret](t, objects, pod.Namespace, s.Secret.Name).StringData, s.Secret.Items)
			}
		}
	}
	if mount.SubPathExpr == "" {
		return files
	}
	path := mount.MountPath + "/" + expand(t, pod, c, mount.SubPathExpr)
	if files[path] == "" {
		t.Errorf("%s has no file %s", pod.Name, path)
	}
	return map[string]string{mount.MountPath: files[path]}
}

// checkObjects checks that names are valid, and that each object finds the objects, ports and files that it names.
func checkObjects(t *testing.T, objects []metav1.Object) {
	pods, seen := makePods(t, objects), map[string]bool{}
	for _, o := range objects {
		id := fmt.Sprintf("%T %s/%s", o, o.GetNamespace(), o.GetName())
		if seen[id] {
			t.Errorf("%s exists twice", id)
		}
		seen[id] = true
		switch o.(type) {
		case *corev1.Namespace, *rbacv1.ClusterRole, *rbacv1.ClusterRoleBinding:
		default:
			named[*corev1.Namespace](t, objects, "", o.GetNamespace())
		}
	}
	for _, pod := range pods {
		if errs := metavalidation.ValidateLabels(pod.Labels, nil); len(errs) > 0 {
			t.Errorf("%s: %v", pod.Name, errs)
		}
		if name := pod.Spec.ServiceAccountName; name != "" {
			named[*corev1.ServiceAccount](t, objects, pod.Namespace, name)
		}
		for _, c := range pod.Spec.Containers {
			for _, probe := range probes(c) {
				containerPort(t, probe.Port, corev1.ProtocolTCP, c)
			}
			for _, mount := range c.VolumeMounts {
				mountedFiles(t, objects, pod, c, mount)
			}
		}
	}
	for _, s := range all[*corev1.Service](objects) {
		selected := selectPods(pods, s.Namespace, s.Spec.Selector)
		if errs := validation.IsDNS1035Label(s.Name); len(errs) > 0 || len(selected) == 0 {
			t.Errorf("the Service %s selects %d pods. Errors of its name: %v", s.Name, len(selected), errs)
		}
		for _, pod := range selected {
			for _, p := range s.Spec.Ports {
				containerPort(t, p.TargetPort, p.Protocol, pod.Spec.Containers...)
			}
		}
	}
	for _, b := range all[*policyv1.PodDisruptionBudget](objects) {
		own := named[*appsv1.StatefulSet](t, objects, b.Namespace, b.Name).Spec.Replicas
		if got := len(selectPods(pods, b.Namespace, b.Spec.Selector.MatchLabels)); got != int(*own) {
			t.Errorf("the disruption budget %s selects %d pods, want %d", b.Name, got, *own)
		}
	}
	for _, b := range all[*rbacv1.ClusterRoleBinding](objects) {
		named[*rbacv1.ClusterRole](t, objects, "", b.RoleRef.Name)
		named[*corev1.ServiceAccount](t, objects, b.Subjects[0].Namespace, b.Subjects[0].Name)
	}
	for _, h := range all[*autoscalingv2.HorizontalPodAutoscaler](objects) {
		named[*appsv1.Deployment](t, objects, h.Namespace, h.Spec.ScaleTargetRef.Name)
	}
}
