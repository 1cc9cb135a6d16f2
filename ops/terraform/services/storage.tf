# The buckets, PostgreSQL and OpenSearch, encrypted with one key.

resource "aws_kms_key" "data" {
  description         = "Platbook's buckets, database and search index"
  enable_key_rotation = true

  # The backups and the database's snapshots cannot be read without the key.
  lifecycle {
    prevent_destroy = true
  }
}

resource "aws_s3_bucket" "data" {
  for_each      = toset(["warehouse", "backup"])
  bucket_prefix = "platbook-${each.key}-"
}

resource "aws_s3_bucket_server_side_encryption_configuration" "data" {
  for_each = aws_s3_bucket.data
  bucket   = each.value.id
  rule {
    bucket_key_enabled = true
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.data.arn
    }
  }
}

# The backup's role cannot delete versions, so a deleted backup can be recovered for 30 days.
resource "aws_s3_bucket_versioning" "backup" {
  bucket = aws_s3_bucket.data["backup"].id
  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "backup" {
  bucket = aws_s3_bucket_versioning.backup.bucket
  rule {
    id     = "deleted-files"
    status = "Enabled"
    filter {}
    noncurrent_version_expiration {
      noncurrent_days = 30
    }
    expiration {
      expired_object_delete_marker = true
    }
    # A process that is killed cannot abort its upload, whose parts would be billed indefinitely.
    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }
  }
}

resource "aws_security_group" "server" {
  for_each    = { database = 5432, search = 443 }
  name_prefix = "platbook-${each.key}-"
  vpc_id      = var.vpc_id
  ingress {
    protocol        = "tcp"
    from_port       = each.value
    to_port         = each.value
    security_groups = [var.client_security_group]
  }
}

resource "aws_db_subnet_group" "alerts" {
  name       = "platbook"
  subnet_ids = var.subnet_ids
}

resource "aws_db_instance" "alerts" {
  identifier     = "platbook"
  engine         = "postgres"
  engine_version = "15"
  instance_class = var.database.machine
  # The standby is synchronous, so a failover loses no committed transaction.
  multi_az = true

  db_name                = "platbook"
  username               = "platbook"
  password               = var.database_password
  db_subnet_group_name   = aws_db_subnet_group.alerts.name
  vpc_security_group_ids = [aws_security_group.server["database"].id]

  storage_type          = "gp3"
  allocated_storage     = var.database.gib
  max_allocated_storage = min(10 * var.database.gib, 65536)
  iops                  = var.database.iops
  storage_throughput    = var.database.throughput_mib
  storage_encrypted     = true
  kms_key_id            = aws_kms_key.data.arn

  backup_retention_period   = 14
  deletion_protection       = true
  final_snapshot_identifier = "platbook-final"
}

resource "aws_iam_service_linked_role" "search" {
  count            = var.search.create_service_role ? 1 : 0
  aws_service_name = "opensearchservice.amazonaws.com"
}

# The domain has no access policy of its own, so it accepts only requests that IAM permits.
resource "aws_opensearch_domain" "search" {
  domain_name    = "platbook"
  engine_version = "OpenSearch_3.5"
  depends_on     = [aws_iam_service_linked_role.search]

  cluster_config {
    instance_type            = var.search.machine
    instance_count           = 3 * var.search.nodes_per_zone
    dedicated_master_enabled = true
    dedicated_master_type    = "m7g.large.search"
    dedicated_master_count   = 3
    zone_awareness_enabled   = true
    zone_awareness_config {
      availability_zone_count = 3
    }
  }
  ebs_options {
    ebs_enabled = true
    volume_type = "gp3"
    volume_size = var.search.gib
  }
  vpc_options {
    subnet_ids         = var.subnet_ids
    security_group_ids = [aws_security_group.server["search"].id]
  }
  encrypt_at_rest {
    enabled    = true
    kms_key_id = aws_kms_key.data.arn
  }
  node_to_node_encryption {
    enabled = true
  }
  domain_endpoint_options {
    enforce_https       = true
    tls_security_policy = "Policy-Min-TLS-1-2-2019-07"
  }
}
