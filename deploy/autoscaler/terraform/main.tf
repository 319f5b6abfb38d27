# One node. terraform_workspaces.py sets `name` and `user_data`; any module with these two variables can replace this one.
terraform {
  required_providers {
    openstack = { source = "terraform-provider-openstack/openstack" }
  }
  # With several autoscalers, add a backend that they share and that has workspaces, such as consul, pg or s3.
}

variable "name" { type = string }
variable "user_data" { type = string }
variable "cloud" { type = string }
variable "image" { type = string }
variable "flavor" { type = string }
variable "network" { type = string }

# The entry of ~/.config/openstack/clouds.yaml.
provider "openstack" {
  cloud = var.cloud
}

resource "openstack_compute_instance_v2" "node" {
  name        = var.name
  image_name  = var.image
  flavor_name = var.flavor
  user_data   = var.user_data
  network {
    name = var.network
  }
}
