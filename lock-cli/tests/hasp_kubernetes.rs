//! `hasp` on a real API server of Kubernetes.
