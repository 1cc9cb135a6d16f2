"""Imitates cert-manager: creates the Secret of each Certificate that the chart renders."""

import datetime
import pathlib

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from . import release
from .api import CHART, create_secret, helm

USAGES = {"server auth": ExtendedKeyUsageOID.SERVER_AUTH, "client auth": ExtendedKeyUsageOID.CLIENT_AUTH}


def pem(certificate):
    return certificate.public_bytes(serialization.Encoding.PEM)


class Issuer:
    def __init__(self, work):
        self.secrets = pathlib.Path(work) / "secrets"
        self.issued = []
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")])
        basic = x509.BasicConstraints(ca=True, path_length=None)
        self.certificate = self.begin(self.name, self.key, 3650).add_extension(basic, True).sign(self.key, hashes.SHA256())

    def begin(self, subject, key, days):
        now = datetime.datetime.now(datetime.timezone.utc)
        builder = x509.CertificateBuilder().subject_name(subject).issuer_name(self.name)
        builder = builder.public_key(key.public_key()).serial_number(x509.random_serial_number())
        return builder.not_valid_before(now - datetime.timedelta(minutes=5)).not_valid_after(now + datetime.timedelta(days=days))

    def issue(self, spec):
        """Issues a certificate for the spec of a Certificate resource."""
        key = ec.generate_private_key(ec.SECP256R1())
        names = [x509.DNSName(name) for name in spec["dnsNames"]]
        names += [x509.UniformResourceIdentifier(uri) for uri in spec["uris"]]
        usages = [USAGES[usage] for usage in spec["usages"] if usage in USAGES]
        units = spec.get("subject", {}).get("organizationalUnits", [])
        subject = x509.Name([x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit) for unit in units])
        builder = self.begin(subject, key, 30)
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=True)
        certificate = builder.add_extension(x509.ExtendedKeyUsage(usages), False).sign(self.key, hashes.SHA256())
        private = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        files = {"tls.crt": pem(certificate), "tls.key": private, "ca.crt": pem(self.certificate)}
        directory = self.secrets / spec["secretName"]
        directory.mkdir(parents=True, exist_ok=True)
        for name, content in files.items():
            (directory / name).write_bytes(content)
        create_secret(release.NAMESPACE, directory.name, {name: content.decode() for name, content in files.items()})
        self.issued.append(spec)

    def deploy(self, verb: str, *values: str, wait: bool = True) -> None:
        """Issues the new and changed certificates of these values, and deploys the release."""
        values = (*values, "tls.source=certManager")
        text = helm("template", str(CHART), "--namespace", release.NAMESPACE, values=[*release.VALUES, *values])
        for spec in [each["spec"] for each in yaml.safe_load_all(text) if each and each["kind"] == "Certificate"]:
            if not spec.get("isCA") and spec not in self.issued:
                self.issue(spec)
        release.deploy(verb, *values, wait=wait)
