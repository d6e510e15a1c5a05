"""Cinder's own LVM driver, unchanged. Importing it from here makes every command of this process run in the guest (serve.py)."""
import os
import pathlib
import xmlrpc.client
from typing import cast

import cinder.privsep
from cinder.volume.drivers.lvm import LVMVolumeDriver  # noqa: F401
from oslo_concurrency import processutils


def execute(*words: object, check_exit_code: object = True, **_: object) -> tuple[str, str]:
    command = [str(word) for word in words]
    if command == ['tgt-admin', '--show']:
        # This is all that it runs, and an emulated CPU takes seconds to start it.
        command = ['tgtadm', '--op', 'show', '--mode', 'target']
    files = pathlib.Path(os.environ['LVM_TARGETS']).glob('volume-*') if command[0] == 'tgt-admin' else []
    with xmlrpc.client.ServerProxy(os.environ['LVM_HOST']) as guest:
        code, output, errors = cast(tuple[int, str, str], guest.execute(command, {file.name: file.read_text() for file in files}))
    if code and check_exit_code:
        raise processutils.ProcessExecutionError(output, errors, code, ' '.join(command))
    return output, errors


processutils.execute = execute
cinder.privsep.sys_admin_pctxt.set_client_mode(False)
