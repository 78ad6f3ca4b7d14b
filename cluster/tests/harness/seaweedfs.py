"""An S3 server for the tests of the deep store."""

import subprocess
import tempfile

from harness.ports import free_ports
from harness.process import Process


class SeaweedFS(Process):
    """An S3 server on loopback with the bucket `gamay`."""

    def __init__(self, weed):
        self.folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        super().__init__(f"{self.folder.name}/weed.log")
        names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.env = {
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "testsecret",
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT": f"http://127.0.0.1:{ports['s3.port']}",
        }
        self.command = [weed, "server", f"-dir={self.folder.name}", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0"]
        self.command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=64"]
        self.command += [f"-{name}={port}" for name, port in ports.items()]

    def s3(self, method, path):
        signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "test:testsecret", "--noproxy", "*"]
        command = ["curl", "-sfm", "10", *signed, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", method]
        done = subprocess.run([*command, f"{self.env['AWS_ENDPOINT']}/{path}"], capture_output=True, text=True)
        return not done.returncode and (done.stdout or "OK")

    def start(self):
        self.launch(self.command, env=self.env, cwd=self.folder.name)
        self.wait_until(lambda: self.s3("PUT", "gamay") or self.s3("GET", "gamay"))
