"""Cinder's default back end, LVM with target_helper=tgtadm, with files in place of logical volumes.

Exports and connections are handled by Cinder's own code, against a tgtd of their own.
"""
import os
from typing import Any

import cinder.privsep
from cinder.volume.drivers.lvm import LVMVolumeDriver
from cinder.volume.targets.tgt import TgtAdm

from testbed_filetgt import FileTgtDriver


class TgtAdmDriver(FileTgtDriver):
    initialize_connection = LVMVolumeDriver.initialize_connection
    terminate_connection = LVMVolumeDriver.terminate_connection
    remove_export = LVMVolumeDriver.remove_export

    def do_setup(self, context: Any) -> None:
        super().do_setup(context)
        # The testbed runs as root and needs no privsep daemon. `setup` puts a tgt-admin with our configuration beside this file.
        cinder.privsep.sys_admin_pctxt.set_client_mode(False)
        os.environ['TGT_IPC_SOCKET'] = self.configuration.filetgt_ipc_socket
        os.environ['PATH'] = os.path.dirname(__file__) + os.pathsep + os.environ['PATH']
        self.target_driver = TgtAdm(configuration=self.configuration)

    def create_export(self, context: Any, volume: Any, connector: Any) -> dict[str, str]:
        export = self.target_driver.create_export(context, volume, self._path(volume['name']))
        return {'provider_location': export['location'], 'provider_auth': export['auth']}

    def ensure_export(self, context: Any, volume: Any) -> None:
        self.target_driver.ensure_export(context, volume, self._path(volume['name']))
